#!/usr/bin/env bash
# Measures the server under stressful loads and prints each result next to its limit. Clients are separate processes on this machine.
#   bench/run.sh load [PART...]     default: uploads idle overload metadata
#   uploads    200 parallel uploads of 100 MiB at full speed; stopped after LOAD_UPLOAD_SECONDS (25) to avoid using 20 GB of disk
#   idle       10,000 idle connections and 1,000 uploads of 64 KiB at 1 KiB/s alongside a fast client; the uploads must finish
#   overload   3,000 connections writing at once: some are served, the rest get SlowDown, and none times out
#   metadata   HEAD and PUT 1 KiB at a steady rate, alone and alongside two uploads at full speed
# Data is stored in MINIKV_BENCH_DIR or a temporary directory.
set -euo pipefail
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
parts=("$@")
[ ${#parts[@]} -gt 0 ] || parts=(uploads idle overload metadata)
ulimit -n "$(ulimit -Hn)"
others=()

begin() { start_server; sleep 1; }
end() { stop_server; others=(); }
mib() { awk -v name="$1:" '$1 == name { printf "%.0f", $2 / 1024 }' "/proc/$server/status"; }
drive() { s3load --bucket bench --create-bucket "$@"; }
field() { python3 -c 'import json, sys; print(json.load(open(sys.argv[1])).get(sys.argv[2], 0))' "$1" "$2"; }
verdict() { # TEXT VALUE BOUND: passes if VALUE <= BOUND
  awk -v text="$1" -v value="$2" -v bound="$3" 'BEGIN { printf "%-4s %s: %.2f (at most %.2f)\n", value <= bound ? "ok" : "OVER", text, value, bound }'
}

uploads() {
  begin
  local idle seconds=${LOAD_UPLOAD_SECONDS:-25}
  idle=$(mib VmRSS)
  timeout "$seconds" "$load" --endpoint http://$s3 --access "$MINIKV_ROOT_ACCESS_KEY" --secret "$MINIKV_ROOT_SECRET_KEY" --bucket bench --create-bucket \
    --op put --size 100MiB --concurrency 200 --count 200 >/dev/null || true
  echo "200 parallel uploads of 100 MiB: $(curl -s http://$http/metrics | awk '/^minikv_log_written_bytes_total\{stream="blob"/ { printf "%.0f", $2 / 1048576 }') MiB received in $seconds s; idle before: $idle MiB"
  verdict "MiB of memory above idle at the peak" $(($(mib VmHWM) - idle)) 256
  sleep 5
  echo "     $(($(mib VmRSS) - idle)) MiB above idle 5 s later"
  end
}

steady() { # FILE ARGS...: a client that sends requests at a steady rate
  local file=$1; shift
  drive --threads 1 "$@" >"$file"
}

idle() {
  begin
  drive --op put --size 4KiB --count 5000 --concurrency 32 --prefix fast/ --seed 7 >/dev/null
  local fast=(--op get --size 4KiB --no-preload --objects 5000 --prefix fast/ --seed 7 --concurrency 8 --rate 1000 --duration 15 --warmup 2)
  steady "$dir/alone" "${fast[@]}"
  local before; before=$(mib VmRSS)
  drive --op idle --concurrency 10000 --duration 65 >"$dir/idle" & others+=($!)
  sleep 8
  echo "10,000 idle connections: $(($(mib VmRSS) - before)) MiB of memory"
  drive --op put --size 64KiB --body-rate 1KiB --count 1000 --concurrency 1000 --timeout 600 --prefix slow/ >"$dir/slow" & others+=($!)
  sleep 10
  steady "$dir/beside" "${fast[@]}"
  echo "with 1,000 uploads at 1 KiB/s: $(($(mib VmRSS) - before)) MiB of memory"
  wait "${others[@]}" || true
  echo "fast client, GET 4 KiB, 1,000 per second: p99 $(field "$dir/alone" p99_ms) ms alone, $(field "$dir/beside" p99_ms) ms under load (p50 $(field "$dir/alone" p50_ms), $(field "$dir/beside" p50_ms)); errors $(field "$dir/beside" errors)"
  verdict "p99 ratio, under load to alone" "$(python3 -c 'import json,sys; a,b=[json.load(open(x))["p99_ms"] for x in sys.argv[1:]]; print(b/a)' "$dir/alone" "$dir/beside")" 2
  verdict "idle connections that were closed" "$(field "$dir/idle" errors)" 0
  verdict "slow uploads that did not finish" "$((1000 - $(field "$dir/slow" ops)))" 0
  end
}

overload() {
  begin
  drive --op put --size 4KiB --concurrency 64 --duration 5 --warmup 1 --prefix calm/ >"$dir/calm"
  drive --op put --size 4KiB --concurrency 3000 --duration 8 --warmup 2 --timeout 10 --prefix storm/ >"$dir/storm" || true
  echo "3,000 connections writing at once: $(field "$dir/storm" ops_per_s) PUT/s (64 connections: $(field "$dir/calm" ops_per_s)), $(field "$dir/storm" errors_throttled) SlowDown; served p99 $(field "$dir/storm" p99_ms) ms, SlowDown after p50 $(field "$dir/storm" turned_away_p50_ms), p99 $(field "$dir/storm" turned_away_p99_ms) ms"
  verdict "timeouts and broken connections" "$(field "$dir/storm" errors_transport)" 0
  verdict "other errors" "$(($(field "$dir/storm" errors_status) + $(field "$dir/storm" errors_content)))" 0
  verdict "ms until SlowDown, p99" "$(field "$dir/storm" turned_away_p99_ms)" 1000
  end
}

metadata() {
  begin
  drive --op put --size 1KiB --count 5000 --concurrency 32 --prefix meta/ --seed 7 >/dev/null
  local head=(--op stat --size 1KiB --no-preload --objects 5000 --prefix meta/ --seed 7 --concurrency 4 --rate 200 --duration 12 --warmup 1)
  local put=(--op put --size 1KiB --concurrency 4 --rate 100 --duration 12 --warmup 1)
  steady "$dir/head" "${head[@]}"; steady "$dir/put" "${put[@]}"
  drive --op put --size 64MiB --concurrency 2 --duration 32 --prefix bulk/ >"$dir/bulk" & others+=($!)
  sleep 2
  steady "$dir/head-beside" "${head[@]}"; steady "$dir/put-beside" "${put[@]}"
  wait "${others[@]}" || true
  echo "two uploads at full speed: $(field "$dir/bulk" mb_per_s) MB/s"
  local what
  for what in head put; do
    echo "$what: p50 $(field "$dir/$what" p50_ms), p99 $(field "$dir/$what" p99_ms) ms alone; p50 $(field "$dir/$what-beside" p50_ms), p99 $(field "$dir/$what-beside" p99_ms) ms under load"
    verdict "p99 ratio of $what, with two uploads to alone" "$(python3 -c 'import json,sys; a,b=[json.load(open(x))["p99_ms"] for x in sys.argv[1:]]; print(b/a)' "$dir/$what" "$dir/$what-beside")" 3
  done
  end
}

echo "commit $(git rev-parse --short HEAD), $(date -u +%F)"
for part in "${parts[@]}"; do $part; done
