#!/usr/bin/env bash
# Measures the cost and benefit of bucket compression.
# Prints server CPU per GB for 1 MiB PUTs and GETs, and bytes stored, for log lines and for random data.
#   bench/run.sh compression [SECONDS]     seconds per run (default: 4)
set -euo pipefail
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
seconds=${1:-4}
start_server
minikv() { "$bin" "$@" --endpoint "http://$s3" --http-endpoint "http://$http"; }
stored() { minikv status --json | python3 -c 'import json, sys; g = json.load(sys.stdin)["groups"]; print(sum(x["bytes"] for x in g), sum(x["versions"] for x in g))'; }
cost() { # ARGS...: CPU-s per GB
  s3load --size 1MiB --concurrency 16 \
    --seed 1 --duration "$seconds" --warmup 1 --pids $server "$@" | python3 -c 'import json, sys; print("%.2f" % [json.loads(l) for l in sys.stdin if l.startswith("{")][-1]["server_cpu_s_per_gb"])'
}
echo "| content, bucket | PUT CPU-s/GB | GET CPU-s/GB | stored of 1 MiB |"
echo "|---|---|---|---|"
for content in text noise; do
  [ $content = text ] && flags=(--text) || flags=()
  for codec in off lz4 zstd; do
    bucket=$content-$codec
    minikv bucket create "$bucket" >/dev/null
    minikv bucket compression "$bucket" $codec >/dev/null
    read -r bytes versions < <(stored)
    put=$(cost --bucket "$bucket" --op put "${flags[@]}")
    read -r bytes_after versions_after < <(stored)
    get=$(cost --bucket "$bucket" --op get --objects 100 "${flags[@]}")
    echo "| $content, $codec | $put | $get | $(awk -v b=$((bytes_after - bytes)) -v n=$((versions_after - versions)) 'BEGIN { printf "%.1f %%", 100 * b / n / 1048576 }') |"
  done
done
