#!/usr/bin/env bash
# Runs third-party clients and applications against the server as a user would, with default settings and default checksums.
#
#   compat-tests/run.sh [CLIENT...]   the given clients, or the default set: aws CLI, boto3, rclone, mc, gRPC
#   compat-tests/run.sh --full        all clients; one that is not installed counts as a failure;
#                                     writes the summary to docs/reference/compat.md and each result to compat-tests/results.tsv
#   compat-tests/run.sh --cluster [CLIENT...]   the default S3 clients over http, with three nodes. They use one node; the other two are
#                                     continuously killed and restarted in turn
#   compat-tests/run.sh --five-nodes [CLIENT...]   the default set over http, through a gateway in front of five nodes with three replicas,
#                                     so that no process hosts every group. Also fails if a background job does
#   compat-tests/run.sh --user [CLIENT...]   run as an ordinary user instead of root. The user has its own tenant and the policy
#                                     `readwrite`. No client needs root: only the commands that create users, set quotas or run the server do
#   compat-tests/run.sh --proxy NAME [CLIENT...]   through nginx, traefik, caddy or haproxy, which terminates TLS as in docs/operations/proxies.md
#
# A CLIENT is a directory in clients/, or one of s3_api/signatures, integrations/network/signed-headers,
# other_stores/migration/from-minio and other_stores/replication/to-minio, without its parents.
# Runs over both http and https (with --tls auto), unless SCHEME=http or SCHEME=https is set.
# MINIKV_BIN is the server binary. Prints one line per check, then "N passed, N failed, N skipped".
# A missing client is reported as "skipped: not installed" and is never substituted; compat-tests/install.sh
# installs the clients (all of them with --full). MINIKV_COMPAT_RESULTS=FILE saves the results (client, scheme, check, outcome, reason).
set -u
here=$(cd "$(dirname "$0")" && pwd)
cache=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}
export PATH="$cache/venv/bin:$cache/bin:$cache/minio/bin:$PATH" NODE_PATH="$cache/node/node_modules" NODE_NO_WARNINGS=1
bin=${MINIKV_BIN:-${CARGO_TARGET_DIR:-$here/../target}/release/minikv}
[ -x "$bin" ] || { echo "no server binary at $bin: run cargo build --release, or set MINIKV_BIN" >&2; exit 2; }
bin=$(realpath "$bin")
export MINIKV_BIN=$bin
full=no cluster=no five=no user=no
export PROXY=""
if [ "${1:-}" = --user ]; then user=yes; shift; fi
case ${1:-} in
  --full) full=yes; shift ;;
  --five-nodes) five=yes SCHEME=http; shift ;;
  --proxy) PROXY=$2 SCHEME=https; shift 2 ;;
  --cluster) cluster=yes SCHEME=http; shift ;;
esac
clients=("$@")
if [ ${#clients[@]} -eq 0 ]; then
  clients=(aws-cli boto3 rclone mc)
  # With --cluster, the gRPC client would finish before the first node is killed.
  [ $cluster = yes ] || clients+=(grpcio)
  [ $full = no ] || clients+=(aws-cli-v2 s3cmd minio-py s5cmd aws-sdk-java aws-sdk-js aws-sdk-js-v2 minio-js aws-sdk-rust object_store opendal restic)
  [ $full = no ] || clients+=(django-storages chdb tensorstore tus docker-registry aptly from-minio to-minio) # applications, migration, and replication
fi
case ${SCHEME:-both} in
  both) schemes=(http https) ;;
  http | https) schemes=("$SCHEME") ;;
  *) echo "SCHEME must be http, https or both" >&2; exit 2 ;;
esac

# shellcheck source=compat-tests/harness.sh
source "$here/harness.sh"
kept=$scratch/results.tsv
[ $full = no ] || kept=$here/results.tsv
export RESULTS=${MINIKV_COMPAT_RESULTS:-$kept}
: >"$RESULTS"
: >"$scratch/versions.tsv"
export PYTHONPATH="$here" PYTHONDONTWRITEBYTECODE=1
export DATA="$scratch/data"
python3 "$here/clients/make_data.py" "$DATA"

ROOT_SECRET="compat-$(head -c 18 /dev/urandom | base64 | tr -d '/+=')"
export ROOT_KEY=compat-test-key ROOT_SECRET
export AWS_ACCESS_KEY_ID=$ROOT_KEY AWS_SECRET_ACCESS_KEY=$ROOT_SECRET
export AWS_REGION=us-east-1 AWS_DEFAULT_REGION=us-east-1
export AWS_CONFIG_FILE="$scratch/no-config" AWS_SHARED_CREDENTIALS_FILE="$scratch/no-credentials" AWS_EC2_METADATA_DISABLED=true
unset AWS_SESSION_TOKEN AWS_PROFILE

# The variables that make each client trust our CA. They have no effect over http.
trust() { # CA
  export CA=$1 AWS_CA_BUNDLE=$1 CURL_CA_BUNDLE=$1 REQUESTS_CA_BUNDLE=$1 SSL_CERT_FILE=$1 NODE_EXTRA_CA_CERTS=$1 RESTIC_CACERT=$1 RCLONE_CA_CERT=$1
}

use_endpoints() { export SCHEME=$1 ENDPOINT=$1://$s3 AWS_ENDPOINT_URL=$1://$s3 HTTP_ENDPOINT=$1://$http; }
with_root_keys() { MINIKV_ROOT_ACCESS_KEY=$ROOT_KEY MINIKV_ROOT_SECRET_KEY=$ROOT_SECRET "$@"; }

start_server() { # SCHEME
  export STORE=$scratch/store-$1 # contains the root credentials
  local flags=(--data-dir "$STORE")
  [ "$1" = http ] || flags+=(--tls auto)
  with_root_keys start_minikv "$scratch/server.log" "${flags[@]}"
  use_endpoints "$1"
  [ "$1" = http ] || trust "$STORE/tls/ca.pem"
}

start_server_and_proxy() {
  MINIKV_TRUSTED_PROXIES=127.0.0.1 MINIKV_MINIO_ADMIN=true start_server http
  local server home=$scratch/proxy
  take_ports 1
  mkdir "$home"
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=proxy -addext subjectAltName=IP:127.0.0.1,DNS:localhost \
    -out "$home/s3.pem" -keyout "$home/s3.pem.key" 2>"$home/log"
  spawn "$home/log" python3 -m integrations.network.start_proxy "$PROXY" "$port" "${ENDPOINT#http://}" "$home"
  trust "$home/s3.pem"
  export SCHEME=https ENDPOINT="https://127.0.0.1:$port" AWS_ENDPOINT_URL="https://127.0.0.1:$port"
  ready_when responds "$ENDPOINT/_minikv/readyz"
}

start_nodes() { # COUNT
  export STORE=$scratch/cluster/node-0
  with_root_keys start_dev_cluster "$scratch/server.log" "$1" --dir "$scratch/cluster" --restart
  use_endpoints http
}

start_cluster() {
  start_nodes 3
  kill_nodes "$scratch/cluster" "$port" &
  # curl does not retry by default, and the client tests use it for presigned URLs.
  printf 'retry = 5\nretry-all-errors\n' >"$scratch/.curlrc"
  export CURL_HOME=$scratch
}

start_five_nodes_and_gateway() {
  start_nodes 5
  local invitation server
  "$bin" rebalance --yes --data-dir "$STORE" >/dev/null || exit 1
  invitation=$("$bin" cluster token --role gateway --json --data-dir "$STORE" | python3 -c 'import json, sys; print("{token}@{address}".format(**json.load(sys.stdin)))')
  take_ports 2
  MINIKV_JOIN=$invitation start_minikv "$scratch/cluster/gateway.log" --role gateway
  export NODE_ENDPOINT=$ENDPOINT
  use_endpoints http
}

# From here on, the clients run as an ordinary user with the `readwrite` policy, in one of several tenants.
become_user() { # DATA-DIR
  local made
  "$bin" tenant create compat --data-dir "$1" >/dev/null \
    && "$bin" user create ordinary --tenant compat --policy readwrite --data-dir "$1" >/dev/null \
    && made=$("$bin" access-key create --user ordinary --tenant compat --json --data-dir "$1") \
    || { echo "failed to create the user" >&2; exit 1; }
  AWS_ACCESS_KEY_ID=$(sed -n 's/.*"access_key":"\([^"]*\)".*/\1/p' <<<"$made")
  AWS_SECRET_ACCESS_KEY=$(sed -n 's/.*"secret_key":"\([^"]*\)".*/\1/p' <<<"$made")
}

# Kills the nodes in turn, waiting until the previous one is serving again. `dev-cluster --restart` restarts them.
kill_nodes() { # DIR BASE
  local node=1 pid
  while sleep 2 && kill -0 $$; do
    pid=$(cat "$1/node-$node/pid")
    kill -9 "$pid" && echo "$node" >>"$scratch/killed"
    until [ "$(cat "$1/node-$node/pid")" != "$pid" ] && responds "http://127.0.0.1:$(($2 + 10 * node + 1))/readyz"; do kill -0 $$ || return; sleep 0.2; done
    node=$((3 - node))
  done
}

# A client's version is the first line of its output. mc does not know its version unless MinIO built it.
version_of() { # FILE
  local said
  said=$(head -n 1 "$1")
  case $said in "mc version"*GOGET*) said="mc $(mc_version)" ;; esac
  printf '%s' "$said"
}

# From its conda package or, after `go install`, from the binary.
mc_version() {
  local binary packages
  binary=$(realpath "$(command -v mc)")
  packages=${binary%/bin/mc}/conda-meta
  if [ -d "$packages" ]; then
    jq -r .version "$packages"/minio-client-*.json
  else
    go version -m "$binary" | awk '$1 == "mod" { print $3 }'
  fi
}

skipped=0
for scheme in "${schemes[@]}"; do
  if [ $cluster = yes ]; then
    start_cluster
  elif [ $five = yes ]; then
    start_five_nodes_and_gateway
  elif [ -n "$PROXY" ]; then
    start_server_and_proxy
  else
    start_server "$scheme"
  fi
  [ $user = no ] || become_user "$STORE"
  for client in "${clients[@]}"; do
    export CLIENT=$client BUCKET="compat-${client//_/-}" WORK="$scratch/work-$client"
    mkdir -p "$WORK"
    echo "== $client over $SCHEME"
    began=$SECONDS
    : >"$scratch/killed"
    bash "$(find "$here" -maxdepth 4 -path "*/$client/run.sh")" >"$scratch/said" 2>&1
    status=$?
    cat "$scratch/said"
    [ "$scheme" = "${schemes[0]}" ] && printf '%s\t%s\n' "$client" "$(version_of "$scratch/said")" >>"$scratch/versions.tsv"
    if [ $status -eq 77 ]; then
      echo "skipped: not installed: $client"
      skipped=$((skipped + 1))
      [[ $full = no && -z $PROXY ]] || printf '%s\t%s\t%s\t%s\t%s\n' "$client" "$SCHEME" "the client is installed" FAIL "compat-tests/install.sh --full" >>"$RESULTS"
    elif [ $status -ne 0 ]; then
      printf '%s\t%s\t%s\t%s\t%s\n' "$client" "$SCHEME" "the script ran to completion" FAIL "exit $status" >>"$RESULTS"
    fi
    echo "   $((SECONDS - began)) s"
    if [ $cluster = yes ]; then
      kills=$(wc -l <"$scratch/killed")
      echo "   nodes killed during the run: $kills"
      [ "$kills" -gt 0 ] || printf '%s\t%s\t%s\t%s\t%s\n' "$client" "$SCHEME" "nodes are killed while the client runs" FAIL "no node was killed" >>"$RESULTS"
    fi
    rm -rf "$WORK"
  done
  kill -0 "$server" 2>/dev/null || printf 'server\t%s\tthe server is still running at the end\tFAIL\t\n' "$SCHEME" >>"$RESULTS"
  if [ $five = yes ] && grep "background job is failing" "$scratch"/cluster/*.log; then
    printf 'server\t%s\tno background job fails\tFAIL\t\n' "$SCHEME" >>"$RESULTS"
  fi
  stop_jobs
done

passed=$(awk -F'\t' '$4 == "ok"' "$RESULTS" | wc -l)
failed=$(awk -F'\t' '$4 == "FAIL"' "$RESULTS" | wc -l)
if [ "$failed" -gt 0 ]; then
  echo "what failed:"
  awk -F'\t' '$4 == "FAIL" { print "  " $1 "/" $2 " " $3 ": " $5 }' "$RESULTS"
  echo "last lines of the server's log:"
  tail -n 20 "$scratch/server.log"
  [ ! -d "$scratch/cluster" ] || tail -n 20 "$scratch"/cluster/*.log
fi
if [ $full = yes ] && [ $# -eq 0 ] && [ "${#schemes[@]}" -eq 2 ]; then
  python3 "$here/clients/report.py" "$RESULTS" "$scratch/versions.tsv" >"$scratch/compat.md" || exit 1
  cp "$scratch/compat.md" "$here/../docs/reference/compat.md"
  echo "summary: docs/reference/compat.md"
fi
[ $full = no ] || echo "each promise: $(realpath --relative-to "$PWD" "$RESULTS")"
echo "$passed passed, $failed failed, $skipped skipped"
[ "$failed" -eq 0 ] && [ "$passed" -gt 0 ]
