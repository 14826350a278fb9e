# A three-node cluster for evaluation on one machine. In production, run each node on its own machine.
#
#   export MINIKV_ROOT_SECRET_KEY=...                      at least 8 characters
#   docker compose -f docker/compose.cluster.yaml up -d --build --wait
#   docker compose -f docker/compose.cluster.yaml exec node-1 minikv cluster status
#
# S3 is at http://127.0.0.1:9000, 9010 and 9020; any node serves all data. To add a stateless gateway on 9030 that routes to a live node:
#
#   export MINIKV_GATEWAY_JOIN=$(docker compose -f docker/compose.cluster.yaml exec node-1 minikv cluster token --role gateway --join-only)
#   docker compose -f docker/compose.cluster.yaml --profile gateway up -d --wait
x-node: &node
  image: minikv
  build:
    context: ..
    dockerfile: docker/Dockerfile
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 45s

services:
  node-1:
    <<: *node
    environment: &environment
      MINIKV_ROOT_ACCESS_KEY: admin
      MINIKV_ROOT_SECRET_KEY: ${MINIKV_ROOT_SECRET_KEY:?at least 8 characters}
      MINIKV_INITIAL_NODES: node-1:9001,node-2:9001,node-3:9001
      MINIKV_ADVERTISE_ADDR: node-1:9002
    ports: ["127.0.0.1:9000:9000", "127.0.0.1:9001:9001"]
    volumes: [node-1:/data]
  node-2:
    <<: *node
    environment:
      <<: *environment
      MINIKV_ADVERTISE_ADDR: node-2:9002
    ports: ["127.0.0.1:9010:9000", "127.0.0.1:9011:9001"]
    volumes: [node-2:/data]
  node-3:
    <<: *node
    environment:
      <<: *environment
      MINIKV_ADVERTISE_ADDR: node-3:9002
    ports: ["127.0.0.1:9020:9000", "127.0.0.1:9021:9001"]
    volumes: [node-3:/data]
  gateway:
    <<: *node
    profiles: [gateway]
    command: [server, --role, gateway]
    environment:
      MINIKV_JOIN: ${MINIKV_GATEWAY_JOIN:-TOKEN@node-1:9002}
    ports: ["127.0.0.1:9030:9000", "127.0.0.1:9031:9001"]

volumes:
  node-1:
  node-2:
  node-3:
