#!/usr/bin/env bash
# run.sh BIN [server flags]: sends unusual requests to a new server. Needs python3 with boto3 and cryptography.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd) bin=$(readlink -f "$1"); shift
# shellcheck source=compat-tests/harness.sh
source "$here/../harness.sh"
MINIKV_ROOT_ACCESS_KEY=casesaccess MINIKV_ROOT_SECRET_KEY=casessecret0001 start_minikv "$scratch/log" --data-dir "$scratch/data" "$@"
failed=0
for cases in application_requests.py minio_extensions_and_policies.py; do
  env -u AWS_ENDPOINT_URL -u AWS_PROFILE -u AWS_CA_BUNDLE AWS_EC2_METADATA_DISABLED=true python3 "$here/$cases" "http://$s3" casesaccess casessecret0001 || failed=1
done
exit $failed
