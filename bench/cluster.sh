#!/usr/bin/env bash
# Compares three nodes with one in the same run: total server CPU per operation, measured with bench/s3load.
#   bench/cluster.sh [SECONDS]     seconds per operation (default: 10); run cargo build --release -p minikv -p s3load first
# Starts a standalone server and `minikv dev-cluster 3` on new data directories (in MINIKV_BENCH_DIR or a temporary directory).
set -euo pipefail
cd "$(dirname "$0")/.."
seconds=${1:-10}
target=${CARGO_TARGET_DIR:-target}
bin=$target/release/minikv load=$target/release/s3load
[ -x "$bin" ] && [ -x "$load" ] || { echo "first: cargo build --release -p minikv -p s3load" >&2; exit 2; }
dir=$(mktemp -d "${MINIKV_BENCH_DIR:-/tmp}/minikv-bench.XXXXXX")
export MINIKV_ROOT_ACCESS_KEY=bench-access-key MINIKV_ROOT_SECRET_KEY=bench-secret-key-for-one-run
alone=0 cluster=0
trap 'kill $alone $cluster 2>/dev/null; wait $alone $cluster 2>/dev/null; rm -rf "$dir"' EXIT
"$bin" server --data-dir "$dir/alone" --s3-addr 127.0.0.1:19300 --http-addr 127.0.0.1:19301 --rpc-addr 127.0.0.1:19302 >"$dir/alone.log" 2>&1 &
alone=$!
"$bin" dev-cluster 3 --dir "$dir/cluster" --base-port 19310 >"$dir/ready" 2>"$dir/cluster.log" &
cluster=$!
for _ in $(seq 300); do [ -s "$dir/ready" ] && break; sleep 0.2; done
[ -s "$dir/ready" ] || { cat "$dir/cluster.log" >&2; exit 1; }
pids=$(cat "$dir"/cluster/node-{0,1,2}/pid | paste -sd,)
three=http://127.0.0.1:19310,http://127.0.0.1:19320,http://127.0.0.1:19330

ticks() { awk '{ sum += $14 + $15 } END { print sum }' $(for pid in ${pids//,/ }; do echo "/proc/$pid/stat"; done); }
before=$(ticks)
sleep 10
echo "idle: $(( ($(ticks) - before) / 3 )).$(( ($(ticks) - before) % 3 * 10 / 3 )) ms of CPU per second per node; RSS $(for pid in ${pids//,/ }; do awk '/VmRSS/ { printf "%.0f ", $2 / 1024 }' "/proc/$pid/status"; done)MiB"

one() { # ENDPOINTS PIDS ARGS...: CPU per 1000 operations, operations per second, p50, p99
  local endpoints=$1 accounted=$2
  shift 2
  "$load" --endpoint "$endpoints" --access "$MINIKV_ROOT_ACCESS_KEY" --secret "$MINIKV_ROOT_SECRET_KEY" --bucket bench --create-bucket \
    --duration "$seconds" --warmup 2 --pids "$accounted" "$@"
}
compare() { # NAME ARGS...
  local name=$1
  shift
  { one http://127.0.0.1:19300 $alone "$@"; one $three "$pids" "$@"; } | python3 -c '
import json, sys
one, three = [json.loads(line) for line in sys.stdin if line.startswith("{")]
cpu = [r["server_cpu_s_per_1000_ops"] for r in (one, three)]
print("%-10s one node %7.3f ms CPU, three %7.3f: %.2f times; %7.0f and %6.0f op/s, p50 %6.2f and %6.2f ms, p99 %7.2f and %7.2f ms, errors %s %s" % (
    sys.argv[1], *cpu, cpu[1] / cpu[0], one["ops_per_s"], three["ops_per_s"], one["p50_ms"], three["p50_ms"], one["p99_ms"], three["p99_ms"], one.get("errors"), three.get("errors")))
' "$name"
}
compare "PUT 4 KiB" --op put --size 4KiB --concurrency 64
compare "GET 4 KiB" --op get --size 4KiB --concurrency 64
compare "HEAD" --op stat --concurrency 64
compare "PUT 1 MiB" --op put --size 1MiB --concurrency 16
compare "GET 1 MiB" --op get --size 1MiB --concurrency 16 --objects 100
