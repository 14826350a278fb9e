# Runs the single node as a standby of a store on another machine (docs/operations/standby.md). The volume must be new.
#
#   export STANDBY_PRIMARY=https://HOST:9001 STANDBY_CA=$PWD/ca.pem MINIKV_ROOT_ACCESS_KEY=... MINIKV_ROOT_SECRET_KEY=...
#   export COMPOSE_FILE=docker/compose.yaml:docker/compose.standby.yaml
#   docker compose up -d --build
#
# To take over:
#
#   docker compose stop
#   docker compose run --rm minikv restore --promote --yes --ca-cert /ca.pem --data-dir /data
#   export COMPOSE_FILE=docker/compose.yaml
#   docker compose up -d
services:
  minikv:
    command: [restore, --follow, "${STANDBY_PRIMARY:?the HTTP port of the primary}", --name, "${STANDBY_NAME:-standby}", --ca-cert, /ca.pem, --data-dir, /data]
    environment:
      MINIKV_ROOT_ACCESS_KEY: ${MINIKV_ROOT_ACCESS_KEY:?the root key of the primary}
      MINIKV_ROOT_SECRET_KEY: ${MINIKV_ROOT_SECRET_KEY:?the root key of the primary}
    volumes:
      - type: bind
        source: ${STANDBY_CA:-/etc/ssl/certs/ca-certificates.crt}
        target: /ca.pem
        read_only: true
        bind: { create_host_path: false }
    # The image's check is for servers. `minikv status` shows the age of the copy.
    healthcheck: { disable: true }
