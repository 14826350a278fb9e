# shellcheck shell=bash
# The shell interface of harness.py, with the same guarantees. Servers are jobs of the script, so `kill` and `wait` work on them.
#
# The script sets `bin`, and may set `wrapper` to a command that minikv runs under. `server` is the ID of the last process started.
# When the script exits, its jobs are stopped and its directory, `scratch`, is removed. Also works with the Bash 3 of macOS.

read -r port_holder next_port end_port < <(exec python3 "$(dirname "${BASH_SOURCE[0]}")/harness.py") || exit
scratch=$(mktemp -d "${TMPDIR:-/tmp}/minikv-test.XXXXXX")
bin=${bin:-} wrapper=()
export MINIKV_TEST_ANY_FILE_SYSTEM=1
# A script that is killed runs no trap.
ends_with_script=(env)
if command -v setpriv >/dev/null; then ends_with_script=(setpriv --pdeathsig TERM); fi

stop_server() { kill "$server" && wait "$server"; } # Fails unless it shuts down cleanly
kill_server() { { kill -9 "${1:-$server}" && { wait "${1:-$server}" || true; }; } 2>/dev/null; } # [PID]
stop_jobs() { # Newest first, so that clients stop before their servers.
  local job
  for job in $(jobs -pr | sed '1!G;h;$!d'); do
    kill "$job" || continue
    for _ in {1..600}; do kill -0 "$job" || continue 2; sleep 0.1; done
    kill_server "$job" || true
  done 2>/dev/null
}
clean_up() { stop_jobs; kill "$port_holder" 2>/dev/null || true; rm -rf "$scratch"; }
trap clean_up EXIT

use_port() { port=$1 s3=127.0.0.1:$1 http=127.0.0.1:$(($1 + 1)) rpc=127.0.0.1:$(($1 + 2)); }
take_ports() { # COUNT: sets `port` to the first, and the addresses of the next server
  use_port "$next_port"
  next_port=$((next_port + $1))
  [ "$next_port" -le "$end_port" ] || { echo "error: the script has used all of its ports" >&2; exit 1; }
}
take_ports 3

spawn() { # LOG COMMAND...
  "${ends_with_script[@]}" "${@:2}" >>"$1" 2>&1 &
  server=$! server_log=$1
}
responds() { curl -q -sfk --noproxy '*' --max-time 5 -o /dev/null "$1"; }
ready_when() { # COMMAND...
  local deadline=$((SECONDS + 300)) problem=
  until "$@"; do
    [ $SECONDS -lt $deadline ] || problem="is not ready after 300 s"
    kill -0 "$server" 2>/dev/null || problem="has exited"
    [ -z "$problem" ] || { echo "error: the server $problem. The end of $server_log:"; tail -n 20 "$server_log"; exit 1; } >&2
    sleep 0.1
  done
}

launch_minikv() { # LOG FLAG...: does not wait
  local addresses=(--s3-addr "$s3" --http-addr "$http")
  [[ $* == *"--role gateway"* ]] || addresses+=(--rpc-addr "$rpc")
  spawn "$1" ${wrapper[@]+"${wrapper[@]}"} "$bin" server "${addresses[@]}" "${@:2}"
}
start_minikv() { # LOG FLAG...
  launch_minikv "$@"
  if [[ $* == *" --tls"* ]]; then ready_when responds "https://$http/readyz"; else ready_when responds "http://$http/readyz"; fi
}
start_dev_cluster() { # LOG COUNT FLAG...: the nodes' ports are ten apart
  take_ports $((10 * $2))
  : >"$1"
  spawn "$1" "$bin" dev-cluster "${@:2}" --base-port "$port"
  ready_when grep -q "nodes are serving" "$1"
}
start_minio() { # URL ARGUMENT...
  MINIO_UPDATE=off MINIO_BROWSER=off HOME=$scratch spawn "$scratch/minio.log" minio server --quiet --address "${1#*//}" "${@:2}"
  ready_when responds "$1/minio/health/cluster"
}
