#!/usr/bin/env bash
# Measures how cost and memory grow with the object count, by filling one store to 10k, 100k, 1M (and 10M) objects of 1 KiB.
#   bench/run.sh growth [--full] [--batch] [--profile] [LEVEL...]     default: 10000 100000 1000000; --full adds 10000000 (about 20 GB, half an hour)
# --batch fills the store through `_batch`, which is several times faster. --profile prints the most expensive functions of the reads (requires perf).
# Measures at each level: the PUTs that fill the store from the previous level (including
# background work: server CPU is counted until it is idle again), then PUT, GET, HEAD, LIST, listings with a delimiter, the first and last
# pages, RSS, disk usage, bytes written, and the time from exec to the first signed HEAD after kill -9 (as in restart.sh).
# Data is stored in MINIKV_BENCH_DIR or a temporary directory. On a shared machine, GROWTH_LOCKS can list files to lock
# during measurements; the long fills run without the locks.
set -euo pipefail
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
levels=()
for arg in "$@"; do
  case $arg in --full) full=1 ;; --batch) batch=1 ;; --profile) profile=1 ;; *) levels+=("$arg") ;; esac
done
[ ${#levels[@]} -gt 0 ] || levels=(10000 100000 1000000)
[ -z "${full:-}" ] || levels+=(10000000)
read -ra locks <<<"${GROWTH_LOCKS:-}"
folders=10

settle() { # Waits until CPU usage over two seconds is below 2% of a core, for at most three minutes.
  local before now
  for _ in $(seq 90); do
    before=$(ticks); sleep 2; now=$(ticks)
    [ $((now - before)) -gt 4 ] || return 0
  done
}
drive() { # ARGS...: one run over the existing objects
  s3load --bucket bench --create-bucket --size 1KiB \
    --folders $folders --prefix growth/ --seed 1 --pids $server "$@"
}
figure() { # NAME JSON
  python3 -c '
import json, sys
r = json.loads(sys.argv[2])
errors = r.get("errors", 0)
print("  %-26s %8.4f ms CPU/op %9.0f op/s  p50 %7.2f  p99 %8.2f ms%s" % (sys.argv[1], r["server_cpu_s_per_1000_ops"], r["ops_per_s"], r["p50_ms"], r["p99_ms"], "  %d ERRORS: %s" % (errors, r.get("first_error")) if errors else ""))' "$1" "$2"
}
written() { # Bytes written so far: log, rows (checkpoints, merges), location index (checkpoints, merges), compaction.
  echo "$(metric minikv_log_written_bytes_total) $(metric minikv_run_written_bytes_total 'rows",by="checkpoint') $(metric minikv_run_written_bytes_total 'rows",by="merge')" \
    "$(metric minikv_run_written_bytes_total 'places",by="checkpoint') $(metric minikv_run_written_bytes_total 'places",by="merge') $(metric minikv_compaction_moved_bytes_total)"
}

measured() { # LEVEL
  local level=$1
  figure "PUT"                      "$(drive --op put --prefix probe/"$level"/ --count 50000 --concurrency 64)"
  figure "GET"                      "$(drive --op get --no-preload --objects "$level" --duration 5 --warmup 1 --concurrency 64)"
  figure "HEAD"                     "$(drive --op stat --no-preload --objects "$level" --duration 5 --warmup 1 --concurrency 64)"
  figure "LIST 1000, random start"  "$(drive --op list --list-from random --objects "$level" --no-preload --duration 5 --warmup 1 --concurrency 16)"
  figure "LIST first page, 1 conn"  "$(drive --op list --list-from first --objects "$level" --no-preload --duration 3 --warmup 1 --concurrency 1)"
  figure "LIST last page, 1 conn"   "$(drive --op list --list-from last --objects "$level" --no-preload --duration 3 --warmup 1 --concurrency 1)"
  figure "LIST delimiter, 1 conn"   "$(drive --op list --list-from first --delimiter / --objects "$level" --no-preload --duration 3 --warmup 1 --concurrency 1)"
  echo "  RSS after these: $(rss) MiB"
}

profiled() { # NAME ARGS...
  echo "  profile of $1:"
  drive --no-preload --duration 4 "${@:2}" >/dev/null &
  perf record -q -F 999 -o "$dir/perf" -p $server -- sleep 3 >/dev/null 2>&1
  wait $!
  perf report -i "$dir/perf" --no-children --sort dso --stdio 2>/dev/null | awk '/^ *[0-9].*kernel/ { print "    " $1 " kernel, in total" }'
  perf report -i "$dir/perf" --no-children --sort symbol --stdio 2>/dev/null | awk '/^ *[0-9]/ && n++ < 12 { $1 = $1; print "    " $0 }'
}

restarts() { # Three times: kill -9, start, and request the most recently written object.
  local restarts=() round
  for round in 1 2 3; do
    signed -X PUT --data-binary "round $round" "http://$s3/bench/last-$round"
    time_restart "last-$round"
  done
  echo "  restart after kill -9 to the first signed HEAD: ${restarts[*]} ms (of server CPU), RSS $(rss) MiB"
}

start_server
sleep 2
echo "commit $(git rev-parse --short HEAD), $(date -u +%F), openssl md5 64 KiB: $(openssl speed -seconds 1 -bytes 65536 md5 2>/dev/null | awk '/^md5/ { print $2 }')"
echo "RSS idle, empty: $(rss) MiB"
hold() { # Locks the files in GROWTH_LOCKS (at most two).
  if [ ${#locks[@]} -gt 0 ]; then exec 6>"${locks[0]}"; flock -x 6; fi
  if [ ${#locks[@]} -gt 1 ]; then exec 7>"${locks[1]}"; flock -x 7; fi
}
free() { exec 6>&- 7>&-; }
have=0
for level in "${levels[@]}"; do
  written_before=$(written) cpu=$(ticks)
  if [ -n "${batch:-}" ]; then
    [ "$have" -gt 0 ] || signed -X PUT "http://$s3/bench"
    result=$(python3 bench/shared/fill.py $http "$have" "$level" $folders)
  else
    result=$(drive --op put --first "$have" --count $((level - have)) --concurrency 64)
  fi
  filled=$(ticks)
  settle
  written_after=$(written)
  echo "$level objects of 1 KiB"
  python3 - "$have" "$level" "$cpu" "$filled" "$(ticks)" "$result" "$written_before" "$written_after" <<'PY'
import json, sys
have, level, cpu, filled, quiet = map(int, sys.argv[1:6])
r, n = json.loads(sys.argv[6]), level - have
b, a = [list(map(int, x.split())) for x in sys.argv[7:9]]
d = [y - x for x, y in zip(b, a)]
print("  filled from %d: %.4f ms CPU/op until idle (%.4f during the fill), %.0f op/s, p99 %.1f ms, errors %d" % (have, (quiet - cpu) * 10.0 / n, (filled - cpu) * 10.0 / n, r["ops_per_s"], r["p99_ms"], r["errors"]))
size = n * 1024.0
print("  written per object byte: log %.2f, rows %.2f checkpoints + %.2f merges, location index %.2f + %.2f, compaction %.2f: %.2f in total" % (*[x / size for x in d], sum(d) / size))
PY
  have=$level
  echo "  RSS idle: $(rss) MiB; on disk: $(du -sm "$dir/store" | cut -f1) MiB"
  hold
  measured "$level"
  if [ -n "${profile:-}" ]; then
    profiled GET --op get --objects "$level" --concurrency 64
    profiled HEAD --op stat --objects "$level" --concurrency 64
    profiled "LIST delimiter" --op list --list-from first --delimiter / --objects "$level" --concurrency 1
  fi
  settle
  echo "  RSS idle again: $(rss) MiB"
  restarts 6>&- 7>&- # The new server must not inherit the locks.
  free
  settle
done
