#!/usr/bin/env bash
# run.sh BIN: checks that the HTTP API conforms to /admin/v1/openapi.json. Schemathesis generates valid and invalid requests from the
# document, sends them to a dedicated local server, and validates every response against it. A 500 response is also a failure.
# schemathesis.toml lists the excluded operations and checks, with reasons.
#
# SEED and EXAMPLES (requests per route) vary the run; a failed run prints its seed. The run is limited to TIME_LIMIT seconds.
# compat-tests/install.sh installs Schemathesis, with the versions pinned in requirements.txt.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
bin=$(realpath "$1")
schemathesis=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}/openapi/bin/schemathesis
[ -x "$schemathesis" ] || { echo "Schemathesis is not installed: run compat-tests/install.sh --full" >&2; exit 2; }
# shellcheck source=compat-tests/harness.sh
source "$here/../../harness.sh"

MINIKV_ROOT_SECRET_KEY="openapi-$(head -c 18 /dev/urandom | base64 | tr -d '/+=')"
export MINIKV_ROOT_ACCESS_KEY=openapi-test-key MINIKV_ROOT_SECRET_KEY
export SERVER=http://$http NO_PROXY=127.0.0.1
# Use a single-node cluster, so that the cluster routes also respond.
start_minikv "$scratch/server.log" --data-dir "$scratch/data" --advertise-addr "$rpc"
ask() { # METHOD PATH [BODY]
  curl -sSf --aws-sigv4 "aws:amz:us-east-1:minikv" --user "$MINIKV_ROOT_ACCESS_KEY:$MINIKV_ROOT_SECRET_KEY" \
    -X "$1" ${3:+-H "content-type: application/json" --data "$3"} "$SERVER/admin/v1/$2"
}
ask GET openapi.json >"$scratch/openapi.json" \
  || { cat "$scratch/server.log" >&2; echo "the server did not return its OpenAPI document" >&2; exit 1; }
# Create the resources that schemathesis.toml refers to.
{
  ask POST cluster/upgrade
  ask POST tenants '{"name":"acme"}'
  ask PUT policies/photos '{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"}}'
  for user in alice bob; do
    ask POST users "{\"name\":\"$user\",\"policies\":[\"readonly\"]}"
    ask POST access-keys "{\"user\":\"$user\",\"access_key\":\"${user^^}SKEY\",\"secret_key\":\"$user-8812\"}"
  done
} >/dev/null

cd "$scratch"
status=0
PYTHONDONTWRITEBYTECODE=1 PYTHONPATH="$here" SCHEMATHESIS_HOOKS=signed timeout "${TIME_LIMIT:-600}" \
  "$schemathesis" --config-file "$here/schemathesis.toml" run openapi.json --url "$SERVER" --max-redirects 0 \
  --phases examples,coverage,fuzzing --max-examples "${EXAMPLES:-10}" --seed "${SEED:-17}" --continue-on-failure \
  --generation-database none >said 2>&1 || status=$?
cat said
[ $status -ne 124 ] || echo "the time limit was exceeded; set EXAMPLES=5 to send fewer requests" >&2
kill -0 "$server" 2>/dev/null || { tail -n 20 "$scratch/server.log"; echo "the server exited" >&2; exit 1; }
if grep -n panicked "$scratch/server.log"; then echo "the server panicked" >&2; exit 1; fi
exit $status
