# Gives the node of compose.yaml four drives (docs/operations/drives.md):
#
#   docker compose -f docker/compose.yaml -f docker/compose.drives.yaml up -d --build
#   docker compose -f docker/compose.yaml exec minikv minikv drive ls
#
# These volumes share one disk. To survive a disk failure, replace each with a directory on its own disk, such as /mnt/d1:/data1, that
# belongs to user 65532, and keep the volume `data` on redundant disks.
services:
  minikv:
    environment:
      MINIKV_DRIVES: "/data{1...4}"
    volumes: [drive-1:/data1, drive-2:/data2, drive-3:/data3, drive-4:/data4]

volumes:
  drive-1:
  drive-2:
  drive-3:
  drive-4:
