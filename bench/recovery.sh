#!/usr/bin/env bash
# Measures how fast an empty disk is rebuilt, and the effect on clients: one of three nodes loses its disk and is replaced by a new node.
#   bench/run.sh recovery [GIB] [--interrupt]     GIB of 1 MiB objects (default: 2); --interrupt: kill -9 the new node halfway through
# Needs four times GIB of space in MINIKV_BENCH_DIR or a temporary directory.
set -euo pipefail
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
gib=2 interrupt=
for argument in "$@"; do
  case $argument in --interrupt) interrupt=yes ;; *) gib=$argument ;; esac
done
start_cluster
endpoints=http://$s3,http://127.0.0.1:$((port + 10)) admin=http://$http
take_ports 3 # of the new node

# A low, steady request rate, so that latencies reflect the store rather than queueing.
small() { s3load --bucket small --create-bucket --op mixed --size 4KiB --concurrency 8 --rate 100 --duration 5 >>"$dir/$1"; }
told() { # FILE: has one line per five-second interval
  python3 -c '
import json, sys
runs = [json.loads(line) for line in open(sys.argv[1]) if line.startswith("{")]
median = lambda name: sorted(run[name] for run in runs)[len(runs) // 2]
print("p50 %.1f ms, p99 %.1f ms (medians of %d 5-second intervals), max %.0f ms, errors %d" % (
    median("p50_ms"), median("p99_ms"), len(runs), max(run["max_ms"] for run in runs), sum(run["errors"] for run in runs)))' "$dir/$1"
}
status() { "$bin" cluster status --json --http-endpoint "$admin"; }
start_new() { spawn_server --advertise-addr "$rpc" --zone node-2 "$@"; }
written() { metric minikv_log_written_bytes_total; } # since the new node last started

s3load --bucket large --create-bucket --op put --size 1MiB --concurrency 8 --count $((gib * 1024)) >"$dir/fill"
for _ in 1 2 3 4 5; do small before; done
echo "before: $(told before)"
kill -9 "$(cat "$dir/cluster/node-2/pid")"
rm -rf "$dir/cluster/node-2"
invitation=$("$bin" cluster token --json --http-endpoint "$admin" | python3 -c 'import json, sys; t = json.load(sys.stdin); print(t["token"] + "@" + t["address"])')
sleep 5
began=$(date +%s.%N)
start_new --join "$invitation" --replace 3
while [ ! -e "$dir/done" ]; do small meanwhile; done &
clients=$!
lost=0
while sleep 1; do
  kill -0 $server 2>/dev/null || { tail -n 5 "$dir/log" >&2; exit 1; }
  now=$(written) || now=0
  if [ -n "$interrupt" ] && [ "$now" -gt $((gib << 29)) ]; then
    interrupt='' lost=$now
    kill_server
    start_new
    continue
  fi
  left=$(status | python3 -c '
import json, sys
groups = json.load(sys.stdin)["groups"]
print(sum(not group["settled"] or len(group["placed"]) < 3 or bool(group["missing_copies"]) for group in groups))')
  [ "$left" -gt 0 ] || break
done
seconds=$(python3 -c "import time; print(round(time.time() - $began, 1))")
touch "$dir/done"
python3 -c "print('%d GiB recovered in $seconds s: %.0f MB/s; the new node wrote %.2f times as much' % ($gib, $gib * 1073.741824 / $seconds, ($(written) + $lost) / ($gib * 1073741824)))"
wait "$clients"
echo "during recovery: $(told meanwhile)"
