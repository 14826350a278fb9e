# Starts MinIO in the way that Milvus does: the command begins with `minio`, the default credentials are in the old variables, and
# the host directory is not mounted at /data. The application creates its bucket.
services:
  store:
    image: ${STORE_IMAGE}
    command: minio server /vector_data --console-address ":9001"
    environment:
      MINIO_ACCESS_KEY: minioadmin
      MINIO_SECRET_KEY: minioadmin
      MINIKV_ALLOW_WEAK_ROOT_SECRET: ${ALLOW_WEAK-true}
    volumes: ["${PWD}/host/vectors:/vector_data"]
    healthcheck: { test: [CMD, curl, -f, "http://localhost:9000/minio/health/live"], interval: 2s, retries: 30 }
  application:
    image: client
    depends_on: [store]
