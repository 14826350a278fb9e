# Adds a bucket, a user and an access key for an application to compose.yaml. They are declared in state.toml.
#
#   APP_SECRET_KEY=... docker compose -f docker/compose.yaml -f docker/compose.app.yaml up -d --build
services:
  minikv:
    environment:
      MINIKV_APPLY: /state.toml
      APP_SECRET_KEY: ${APP_SECRET_KEY:?at least 8 characters}
    volumes:
      - ./state.toml:/state.toml:ro
