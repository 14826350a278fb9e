#!/usr/bin/env bash
# Checks that cost does not grow with the bytes stored: 30 minutes of mixed load up to 10,000 segments, then kill -9. One node, then five.
#   bench/soak.sh [--nodes 1,5] [--seconds 1800] [--segments 10000] [--segment-mib 1] [--binary PATH]
# Run cargo build --release -p minikv first. Needs about 18 GiB in MINIKV_BENCH_DIR or /tmp. Exits with 1 if a limit is exceeded.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
exec python3 -B "$root/bench/soak.py" --binary "${CARGO_TARGET_DIR:-$root/target}/release/minikv" "$@"
