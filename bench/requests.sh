#!/usr/bin/env bash
# Measures the CPU cost and latency of each kind of request on one node, as medians of three runs. `cargo bench` runs this.
#   bench/run.sh requests [SECONDS]     seconds per run (default: 10)
# Starts its own servers on new data directories (in MINIKV_BENCH_DIR or a temporary directory) and removes them afterwards.
# Each large object size gets its own store: at 10 seconds per run, the largest uses about 25 GB of disk.
set -euo pipefail
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
seconds=${1:-10}
null=$target/release/null-s3
require "$null"
afresh() { stop_server; start_server; }
start_server
sleep 1
echo "RSS idle, empty: $(rss) MiB"
echo "openssl md5, 64 KiB blocks: $(openssl speed -seconds 1 -bytes 65536 md5 2>/dev/null | awk '/^md5/ { print $2 }')"

fill() { # COUNT SIZE PREFIX
  s3load --bucket bench --create-bucket \
    --op put --size "$2" --count "$1" --concurrency 64 --prefix "$3" --label fill >/dev/null
}
fill 100000 1KiB fill/
sleep 10
echo "RSS idle, 100k objects of 1 KiB: $(rss) MiB"

written() { # COUNT SIZE BYTES CONCURRENCY: reports the log writes caused by COUNT PUTs
  local fsyncs records batches bytes
  fsyncs=$(metric minikv_fsync_duration_seconds_count) records=$(metric minikv_log_records_total) batches=$(metric minikv_log_batches_total) bytes=$(metric minikv_log_written_bytes_total)
  s3load --bucket bench --op put --size "$2" --count "$1" --concurrency "$4" --prefix "written/$2/" >/dev/null
  awk -v n="$1" -v size="$2" -v each="$3" -v f=$(($(metric minikv_fsync_duration_seconds_count) - fsyncs)) -v r=$(($(metric minikv_log_records_total) - records)) \
    -v b=$(($(metric minikv_log_batches_total) - batches)) -v w=$(($(metric minikv_log_written_bytes_total) - bytes)) \
    'BEGIN { printf "%d PUTs of %s: %.3f fsyncs each, %.1f records per batch, %.3f bytes in the log per byte\n", n, size, f / n, r / b, w / (n * each) }'
}

one() { # NAME ARGS...: runs three times and reports the median by CPU per operation
  local name=$1; shift
  for _ in 1 2 3; do
    s3load --bucket bench --create-bucket \
      --duration "$seconds" --warmup 2 --pids "$server" --label "$name" "$@" || true
  done | python3 -c '
import json, sys
runs = [json.loads(line) for line in sys.stdin if line.startswith("{")]
runs.sort(key=lambda r: r.get("server_cpu_s_per_1000_ops", 0))
if not runs: raise SystemExit(sys.argv[1] + ": no result")
r = runs[len(runs) // 2]
errors = sum(sum(x.get("errors", {}).values()) if isinstance(x.get("errors"), dict) else x.get("errors", 0) for x in runs)
print("%-22s %9.4f ms CPU/op  %7.3f CPU-s/GB  %9.0f op/s  p50 %7.2f ms  p99 %8.2f ms  errors %d" % (
    sys.argv[1], r.get("server_cpu_s_per_1000_ops", 0), r.get("server_cpu_s_per_gb", 0) or 0, r["ops_per_s"], r["p50_ms"], r["p99_ms"], errors))
' "$name"
}
one "HEAD"               --op stat --concurrency 64
one "GET 4 KiB"          --op get --size 4KiB --concurrency 64
one "GET 4 KiB, 1 conn"  --op get --size 4KiB --concurrency 1
one "PUT 4 KiB"          --op put --size 4KiB --concurrency 64
one "DELETE"             --op delete --size 4KiB --concurrency 64 --objects 200000
one "LIST 1000"          --op list --size 1KiB --concurrency 64 --objects 20000
written 20000 4KiB 4096 64
written 1000 1MiB 1048576 16
echo "RSS after all these operations: $(rss) MiB"
afresh
one "GET 1 MiB"          --op get --size 1MiB --concurrency 16 --objects 200
one "PUT 1 MiB"          --op put --size 1MiB --concurrency 16
afresh
one "PUT 64 MiB"         --op put --size 64MiB --concurrency 4
afresh
# Compares one large PUT on one connection with its limits: MD5 on one core, and writing the same bytes through the page cache with an fsync.
for _ in 1 2 3; do
  md5=$(openssl speed -seconds 1 -bytes 65536 md5 2>/dev/null | awk '/^md5/ { sub("k", "", $2); printf "%.0f", $2 / 1000 }')
  disk=$(dd if=/dev/zero of="$dir/gigabyte" bs=1M count=1024 conv=fdatasync 2>&1 | awk -F, '/copied/ { split($(NF - 1), s, " "); printf "%.0f", 1073.741824 / s[1] }')
  rm "$dir/gigabyte"
  s3load --bucket bench --create-bucket --op put --size 1GiB --count 1 --concurrency 1 --pids "$server" |
    python3 -c '
import json, sys
md5, disk = map(float, sys.argv[1:])
r = [json.loads(line) for line in sys.stdin if line.startswith("{")][0]
speed = 1073.741824 / (r["p50_ms"] / 1000)
print("PUT 1 GiB: %.0f MB/s, %.2f CPU-s/GB; MD5 %.0f MB/s, write and fsync %.0f MB/s: %.0f %% of the slower" % (speed, r["server_cpu_s_per_gb"], md5, disk, 100 * speed / min(md5, disk)))' "$md5" "$disk"
done
echo "RSS after the large PUT: $(rss) MiB"

stop_server
spawn "$dir/null.log" "$null" "$s3" "$MINIKV_ROOT_ACCESS_KEY" "$MINIKV_ROOT_SECRET_KEY" --md5
ready_when curl -s -o /dev/null "http://$s3"
echo "ideal server, which stores nothing:"
one "PUT 4 KiB"          --op put --size 4KiB --concurrency 64
one "HEAD"               --op stat --size 4KiB --concurrency 64
one "GET 4 KiB"          --op get --size 4KiB --concurrency 64
one "PUT 1 MiB"          --op put --size 1MiB --concurrency 16
one "GET 1 MiB"          --op get --size 1MiB --concurrency 16 --objects 200
