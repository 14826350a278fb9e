# shellcheck shell=bash
# Functions for the shell benchmarks. `server` is the process ID of the server that was started last.
#
# Always true: when the script exits, its background jobs are stopped and its directory, `dir`, is removed.
#
# Elsewhere: starting servers (compat-tests/harness.sh).

cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
bin=${MINIKV_BINARY:-$target/release/minikv} load=$target/release/s3load
TMPDIR=${MINIKV_BENCH_DIR:-/tmp} source compat-tests/harness.sh
dir=$scratch
export MINIKV_ROOT_ACCESS_KEY=bench-access-key MINIKV_ROOT_SECRET_KEY=bench-secret-key-for-one-run

require() {
  local program
  for program in "$@"; do
    [ -x "$program" ] || { echo "$program is missing: run cargo build --release -p minikv -p s3load -p null-s3" >&2; exit 2; }
  done
}

spawn_server() { launch_minikv "$dir/log" --quiet --data-dir "$dir/store" "$@"; } # FLAG...: does not wait
resume_server() { require "$bin" "$load"; start_minikv "$dir/log" --quiet --data-dir "$dir/store" "$@"; } # FLAG...
# shellcheck disable=SC2120
start_server() { rm -rf "$dir/store"; resume_server "$@"; } # FLAG...: with an empty store
start_cluster() {
  require "$bin" "$load"
  start_dev_cluster "$dir/cluster.log" 3 --dir "$dir/cluster"
  server=$(cat "$dir/cluster/node-0/pid")
}

# Kills and starts the server. Appends to `restarts` the ms until it responds to a HEAD, and its CPU time in parentheses.
time_restart() { # KEY FLAG...
  local launched_ns
  kill_server
  launched_ns=$(date +%s%N)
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
