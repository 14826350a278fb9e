#!/usr/bin/env bash
# Compares the CPU cost of S3 requests on three nodes with one node and with other stores. See --help.
# Runs in its own network namespace, because MinIO's nodes need addresses that are not loopback addresses.
set -euo pipefail
exec unshare --map-root-user --net bash -ec '
  ip link set lo up
  for node in 1 2 3; do ip address add "10.99.0.$node/32" dev lo; done
  exec python3 -B "$@"' - "$(dirname "$0")/cluster.py" "$@"
