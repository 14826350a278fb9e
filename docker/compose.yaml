# One node, reachable only from this machine:
#
#   docker compose -f docker/compose.yaml up -d --build
#   docker compose -f docker/compose.yaml exec minikv minikv credentials show
#
# To allow remote access, remove `127.0.0.1:` from `ports`. To set your own keys, uncomment `environment`.
services:
  minikv:
    image: minikv
    build:
      context: ..
      dockerfile: docker/Dockerfile
    restart: unless-stopped
    ports:
      - "127.0.0.1:9000:9000" # S3
      - "127.0.0.1:9001:9001" # health, metrics, administration
    volumes:
      - data:/data
    # environment:
    #   MINIKV_ROOT_ACCESS_KEY: admin
    #   MINIKV_ROOT_SECRET_KEY: ${MINIKV_ROOT_SECRET_KEY:?at least 8 characters}
    #   MINIKV_CREATE_BUCKETS: photos,backups # for users and keys too, see compose.app.yaml
    #   MINIKV_PUBLIC_METRICS: "true" # for Prometheus in another container
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # Requests get 10 s to finish, and checkpoints take up to 30 s.
    stop_grace_period: 45s

volumes:
  data:
