#!/usr/bin/env bash
# Measures the time from exec to the first signed HEAD response after kill -9, with 100,000 objects of 1 KiB and, separately, of 64 KiB.
#   bench/run.sh restart [OBJECTS] [SIZE...]     defaults: 100000 1KiB 64KiB
# The HEAD requests the last object written before the kill. Each size gets five restarts, with a kill -9 between them.
# Each result includes ~10 ms to start curl. Data is stored in MINIKV_BENCH_DIR or a temporary directory.
set -euo pipefail
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
objects=${1:-100000}
[ $# -gt 0 ] && shift
sizes=("$@")
[ ${#sizes[@]} -gt 0 ] || sizes=(1KiB 64KiB)

export MINIKV_LOG=${RESTART_LOG:-info}

for size in "${sizes[@]}"; do
  start_server
  s3load --bucket bench --create-bucket \
    --op put --size "$size" --concurrency 64 --count "$objects" --pids $server >"$dir/load"
  restarts=()
  for round in 1 2 3 4 5; do
    signed -X PUT --data-binary "round $round" "http://$s3/bench/last-$round"
    time_restart "last-$round"
  done
  disk=$(du -sm "$dir/store" | cut -f1)
  rss=$(rss)
  kill_server
  echo "$objects objects of $size: ${restarts[*]} ms (of server CPU) from exec to the first signed HEAD after kill -9 (RSS $rss MiB, $disk MiB on disk)"
done
if [ -n "${RESTART_LOG:-}" ]; then grep '"DEBUG"' "$dir/log" | tail -40; fi
