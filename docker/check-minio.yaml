# A typical compose file for MinIO in one container. The only changes for minikv are `image` and the removal of the health check.
services:
  minio:
    image: minikv
    command: server /data --console-address ":9001"
    restart: always
    environment:
      MINIO_ROOT_USER: operator
      MINIO_ROOT_PASSWORD: a-secret-of-theirs
      MINIO_VOLUMES: /data
      MINIO_BROWSER: "on"
      MINIO_REGION: eu-central-1
      MINIO_PROMETHEUS_AUTH_TYPE: public
    ports:
      - "9000:9000"
      - "9001:9001"
    volumes:
      - minio_data:/data

volumes:
  minio_data:
