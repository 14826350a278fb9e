# Starts MinIO in the way that the Iceberg quickstart does: a weak password, no volume, no health check, and a bucket that is
# addressed by host name. A second container empties and creates the bucket with MinIO's client, and makes it public.
services:
  store:
    image: ${STORE_IMAGE}
    command: [server, /data, --console-address, ":9001"]
    environment:
      MINIO_DOMAIN: store
      MINIO_ROOT_USER: analyst
      MINIO_ROOT_PASSWORD: password
      MINIKV_ALLOW_WEAK_ROOT_SECRET: ${ALLOW_WEAK-true}
    networks:
      default: { aliases: [tables.store] }
  setup:
    image: client
    depends_on: [store]
    entrypoint:
      - /bin/sh
      - -c
      - |
        while ! mc alias set lake http://store:9000 analyst password; do sleep 1; done
        mc rm --recursive --force lake/tables
        mc mb lake/tables
        mc anonymous set public lake/tables
  application:
    image: client
    depends_on:
      setup: { condition: service_completed_successfully }
