# Starts MinIO in the way that Loki's example does: a script of several lines creates two directories in a host directory that
# Docker creates for root, no address is given, and curl checks the health.
services:
  store:
    image: ${STORE_IMAGE}
    entrypoint:
      - sh
      - -euc
      - |
        mkdir -p /data/log-chunks && \
        mkdir -p /data/log-rules && \
        minio server /data
    environment:
      MINIO_ROOT_USER: logs
      MINIO_ROOT_PASSWORD: logssecret
      MINIO_UPDATE: "off"
      MINIO_PROMETHEUS_AUTH_TYPE: public
    volumes: ["${PWD}/host/logs:/data"]
    healthcheck: { test: [CMD, curl, -f, "http://localhost:9000/minio/health/live"], interval: 2s, retries: 30 }
  application:
    image: client
    depends_on: [store]
