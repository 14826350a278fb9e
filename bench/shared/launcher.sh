# shellcheck shell=bash
# Starts servers for the shell benchmarks, and reads their cost. `server` is the ID of the process that was started last.
#
# Always true: when the script exits, its background jobs are stopped and its directory, `dir`, is removed.

cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
bin=${MINIKV_BINARY:-$target/release/minikv} load=$target/release/s3load
dir=$(mktemp -d "${MINIKV_BENCH_DIR:-/tmp}/minikv-bench.XXXXXX")
export MINIKV_ROOT_ACCESS_KEY=bench-access-key MINIKV_ROOT_SECRET_KEY=bench-secret-key-for-one-run
# A command that the server runs under.
wrapper=()

clean_up() {
  local job
  for job in $(jobs -p); do kill "$job" 2>/dev/null || true; done
  wait
  rm -rf "$dir"
}
trap clean_up EXIT

use_port() { port=$1 s3=127.0.0.1:$1 http=127.0.0.1:$(($1 + 1)) rpc=127.0.0.1:$(($1 + 2)); }
use_port "${MINIKV_BENCH_PORT:-19020}"

require() {
  local program
  for program in "$@"; do
    [ -x "$program" ] || { echo "$program is missing: run cargo build --release -p minikv -p s3load -p null-s3" >&2; exit 2; }
  done
}

wait_until() { # COMMAND...
  local deadline=$((SECONDS + 180))
  until "$@"; do
    if ! kill -0 "$server" 2>/dev/null || [ $SECONDS -gt $deadline ]; then
      { echo "the server failed to start:"; tail "$dir/log"; } >&2
      exit 1
    fi
    sleep 0.05
  done
}

spawn_server() { # FLAG...: does not wait
  require "$bin" "$load"
  "${wrapper[@]}" "$bin" server --data-dir "$dir/store" --s3-addr "$s3" --http-addr "$http" --rpc-addr "$rpc" "$@" >>"$dir/log" 2>&1 &
  server=$!
}
# shellcheck disable=SC2120
start_server() { # FLAG...: with an empty store
  rm -rf "$dir/store"
  spawn_server "$@"
  wait_until curl -sf -o /dev/null "http://$http/readyz"
}
start_cluster() { # Three nodes, whose ports are ten apart.
  require "$bin" "$load"
  "$bin" dev-cluster 3 --dir "$dir/cluster" --base-port "$port" >"$dir/ready" 2>>"$dir/log" &
  server=$!
  wait_until test -s "$dir/ready"
}
stop_server() { kill "$server"; wait "$server" || true; }
kill_server() { kill -9 "$server"; wait "$server" 2>/dev/null || true; }

# Kills and starts the server. Appends to `restarts` the ms until it responds to a HEAD, and its CPU time in parentheses.
time_restart() { # KEY FLAG...
  local before
  kill_server
  before=$(date +%s%N)
  spawn_server "${@:2}"
  until signed -I "http://$s3/bench/$1"; do kill -0 "$server" || exit; done
  restarts+=("$((($(date +%s%N) - before) / 1000000)) ($(($(ticks) * 10)))")
}

s3load() { "$load" --endpoint "${endpoints:-http://$s3}" --access "$MINIKV_ROOT_ACCESS_KEY" --secret "$MINIKV_ROOT_SECRET_KEY" "$@"; }
signed() { # CURL-ARGUMENT...
  curl -sf -o /dev/null -H "x-amz-content-sha256: UNSIGNED-PAYLOAD" --aws-sigv4 aws:amz:us-east-1:s3 --user "$MINIKV_ROOT_ACCESS_KEY:$MINIKV_ROOT_SECRET_KEY" "$@"
}
rss() { awk '/VmRSS/ { printf "%.0f", $2 / 1024 }' "/proc/$server/status"; }
ticks() { awk '{ print $14 + $15 }' "/proc/$server/stat"; }
metric() { # NAME [LABELS]: the sum of the metric's series that match LABELS
  curl -sf -u "$MINIKV_ROOT_ACCESS_KEY:$MINIKV_ROOT_SECRET_KEY" "http://$http/metrics" |
    awk -v name="$1" -v labels="${2:-$1}" '{ split($1, part, "{"); if (part[1] == name && index($1, labels)) sum += $2 } END { printf "%.0f", sum }'
}
