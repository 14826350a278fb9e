# Starts MinIO in the way that Langfuse does: `sh` as the entrypoint creates the bucket's directory on a named volume, the flags
# precede the directory, and the application waits for an impatient `mc ready local`.
services:
  store:
    image: ${STORE_IMAGE}
    entrypoint: sh
    command: -c 'mkdir -p /data/traces && minio server --address ":9000" --console-address ":9001" /data'
    environment:
      MINIO_ROOT_USER: tracer
      MINIO_ROOT_PASSWORD: tracersecret
    volumes: ["objects:/data"]
    healthcheck: { test: [CMD, mc, ready, local], start_period: 1s, interval: 1s, timeout: 5s, retries: 5 }
  application:
    image: client
    depends_on:
      store: { condition: service_healthy }

volumes:
  objects:
