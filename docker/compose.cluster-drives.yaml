# Gives each node of compose.cluster.yaml three drives (docs/operations/drives.md):
#
#   docker compose -f docker/compose.cluster.yaml -f docker/compose.cluster-drives.yaml up -d --build --wait
#   docker compose -f docker/compose.cluster.yaml exec node-1 minikv erasure status
services:
  node-1:
    environment:
      MINIKV_DRIVES: "/data{1...3}"
    volumes: [node-1-drive-1:/data1, node-1-drive-2:/data2, node-1-drive-3:/data3]
  node-2:
    environment:
      MINIKV_DRIVES: "/data{1...3}"
    volumes: [node-2-drive-1:/data1, node-2-drive-2:/data2, node-2-drive-3:/data3]
  node-3:
    environment:
      MINIKV_DRIVES: "/data{1...3}"
    volumes: [node-3-drive-1:/data1, node-3-drive-2:/data2, node-3-drive-3:/data3]

volumes:
  node-1-drive-1:
  node-1-drive-2:
  node-1-drive-3:
  node-2-drive-1:
  node-2-drive-2:
  node-2-drive-3:
  node-3-drive-1:
  node-3-drive-2:
  node-3-drive-3:
