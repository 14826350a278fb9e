#!/usr/bin/env bash
# Prints the ten most expensive functions (user and kernel) of a server under load.
# Gives their share of its CPU time for PUT 4 KiB, GET 4 KiB, PUT 1 MiB and LIST as in requests.sh, and on request for HEAD, DELETE and GET 1 MiB.
#   bench/run.sh profile [OPERATION...]     default: put get large list; also: head delete download; requires perf
# MINIKV_BINARY selects another server binary, for comparisons. Data is stored in MINIKV_BENCH_DIR or a temporary directory.
set -euo pipefail
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
operations=("$@")
[ ${#operations[@]} -gt 0 ] || operations=(put get large list)
command -v perf >/dev/null || { echo "perf is not installed (linux-perf)" >&2; exit 2; }
for operation in "${operations[@]}"; do
  start_server
  case $operation in
    put) args=(--op put --size 4KiB --concurrency 64) ;;
    get) args=(--op get --size 4KiB --concurrency 64) ;;
    large) args=(--op put --size 1MiB --concurrency 16) ;;
    head) args=(--op stat --size 4KiB --concurrency 64) ;;
    delete) args=(--op delete --size 1KiB --concurrency 64 --objects 250000) ;;
    download) args=(--op get --size 1MiB --concurrency 16 --objects 200) ;;
    list) args=(--op list --size 1KiB --concurrency 64 --objects 20000) ;;
    *) echo "unknown operation: $operation" >&2; exit 2 ;;
  esac
  # Required objects are loaded before the measured phase begins, and recording starts during that phase.
  s3load --bucket bench --create-bucket \
    --warmup 5 --duration 6 --pids $server "${args[@]}" >"$dir/load" &
  loading=$!
  sleep 5
  perf record -q -F 999 -o "$dir/perf" -p $server -- sleep 5 >/dev/null 2>&1
  wait $loading
  python3 -c '
import json, sys
r = [json.loads(line) for line in open(sys.argv[2]) if line.startswith("{")][-1]
print("%s: %.4f ms CPU/op, %.0f op/s" % (sys.argv[1], r["server_cpu_s_per_1000_ops"], r["ops_per_s"]))' "$operation" "$dir/load"
  perf report -i "$dir/perf" --no-children --sort symbol --stdio 2>/dev/null | awk '/^ *[0-9]/ { share = $1; $1 = ""; sub(/^ *\[.\] /, (index($0, "[k]") ? "kernel " : "")); sub(/[ -]*$/, ""); if (n++ < 10) print "  " share " " $0 }'
  stop_server
done
