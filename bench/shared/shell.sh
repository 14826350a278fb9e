# shellcheck shell=bash
# Functions for the shell benchmarks. `server` is the process ID of the server that was started last.
#
# Always true: when the script exits, its background jobs are stopped and its directory, `dir`, is removed.
#
# Elsewhere: starting servers (launcher.py, through shell.py).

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

launch() { # KIND FLAG...
  require "$bin" "$load"
  [ -p "$dir/launched" ] || mkfifo "$dir/launched"
  PYTHONPATH=bench:compat-tests python3 -B -m shared.shell "$1" "$bin" "$dir" "$port" "${wrapper[@]}" -- "${@:2}" 3>"$dir/launched" >&2 &
  launcher=$!
  read -r server launched_ns <"$dir/launched" || exit
}
spawn_server() { launch starting-node "$@"; } # FLAG...: does not wait
# shellcheck disable=SC2120
start_server() { rm -rf "$dir/store"; launch node "$@"; } # FLAG...: with an empty store
start_cluster() { launch cluster; } # Three nodes, whose ports are ten apart.
stop_server() { kill "$server"; wait "$launcher"; }
kill_server() { kill -9 "$server"; wait "$launcher"; }

# Kills and starts the server. Appends to `restarts` the ms until it responds to a HEAD, and its CPU time in parentheses.
time_restart() { # KEY FLAG...
  kill_server
  spawn_server "${@:2}"
  until signed -I "http://$s3/bench/$1"; do kill -0 "$server" || exit; done
  restarts+=("$((($(date +%s%N) - launched_ns) / 1000000)) ($(($(ticks) * 10)))")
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
