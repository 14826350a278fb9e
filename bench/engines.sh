#!/usr/bin/env bash
# Compares the storage engines on the same workload: server CPU per PUT, GET and HEAD, memory, disk, and restart time after kill -9.
#   bench/run.sh engines [OBJECTS] [ENGINE...]    defaults: 100000, native memory sled
# For rocksdb, run cargo build --release -p minikv --features rocksdb and pass it as an ENGINE. Objects are 1 KiB. Restart time is
# measured from exec to the first signed HEAD (median of three restarts, each after kill -9; includes ~10 ms to start curl).
# RSS is sampled 10 s after the PUTs, and after the reads. Data is stored in MINIKV_BENCH_DIR or a temporary directory.
set -euo pipefail
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
objects=${1:-100000}
[ $# -gt 0 ] && shift
engines=("$@")
[ ${#engines[@]} -gt 0 ] || engines=(native memory sled)

mib() { du -sm "$@" 2>/dev/null | awk '{ sum += $1 } END { print sum + 0 }'; }
cpu() { # ARGS...: ms of server CPU per operation
  s3load --bucket bench --create-bucket \
    --size 1KiB --concurrency 64 --seed 1 --pids $server "$@" | python3 -c '
import json, sys
r = [json.loads(line) for line in sys.stdin if line.startswith("{")][-1]
errors = r.get("errors", 0)
errors = sum(errors.values()) if isinstance(errors, dict) else errors
print("%.4f%s" % (r["server_cpu_s_per_1000_ops"], " (%d errors)" % errors if errors else ""))'
}

echo "| engine, objects | PUT ms | GET ms | HEAD ms | RSS after PUTs, reads | disk: engine, total | restart ms (CPU ms) |"
echo "|---|---|---|---|---|---|---|"
for engine in "${engines[@]}"; do
  start_server --engine "$engine"
  put=$(cpu --op put --count "$objects" --prefix o/)
  sleep 10
  filled=$(rss)
  get=$(cpu --op get --count 100000 --objects "$objects" --prefix o/ --no-preload)
  stat=$(cpu --op stat --count 100000 --objects "$objects" --prefix o/ --no-preload)
  read=$(rss)
  # The data that the engine reads: its database, or else the SSTables, counted once (mirror copies are only used for repair).
  case $engine in
    sled | rocksdb) own=$(mib "$dir/store/$engine") ;;
    memory) own=0 ;;
    *) own=$(find "$dir/store/groups" -name '*.run' -printf '%s\n' | awk '{ sum += $1 } END { printf "%.0f", sum / 1048576 }') ;;
  esac
  all=$(mib "$dir/store")
  restarts=()
  for _ in 1 2 3; do time_restart "$(printf "o/%010d" $((objects - 1)))" --engine "$engine"; done
  median=$(printf '%s\n' "${restarts[@]}" | sort -n | sed -n 2p)
  kill_server
  echo "| $engine, $objects | $put | $get | $stat | $filled, $read MiB | $own, $all MiB | $median |"
done
