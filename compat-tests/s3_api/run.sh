#!/usr/bin/env bash
# run.sh BIN [server flags]: sends unusual requests to a new server. Needs python3 with boto3 and cryptography.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd) bin=$(readlink -f "$1"); shift
dir=$(mktemp -d); server=0; trap '{ kill -9 $server; wait $server; } 2>/dev/null || true; rm -rf "$dir"' EXIT
port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }
s3=$(port) http=$(port) rpc=$(port)
MINIKV_ROOT_ACCESS_KEY=casesaccess MINIKV_ROOT_SECRET_KEY=casessecret0001 "$bin" server --data-dir "$dir/data" --s3-addr "127.0.0.1:$s3" --http-addr "127.0.0.1:$http" --rpc-addr "127.0.0.1:$rpc" "$@" >"$dir/log" 2>&1 & server=$!
for _ in $(seq 200); do curl -sf "http://127.0.0.1:$http/readyz" >/dev/null && break; sleep 0.05; done
failed=0
for cases in application_requests.py minio_extensions_and_policies.py; do
  env -u AWS_ENDPOINT_URL -u AWS_PROFILE -u AWS_CA_BUNDLE AWS_EC2_METADATA_DISABLED=true python3 "$here/$cases" "http://127.0.0.1:$s3" casesaccess casessecret0001 || failed=1
done
exit $failed
