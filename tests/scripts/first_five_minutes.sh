#!/usr/bin/env bash
# Tests a new user's first five minutes in an empty directory: start the server, paste the settings, upload and download with the AWS CLI.
# The first `aws s3 cp` must take three commands and at most ten seconds in total.
#   tests/scripts/first_five_minutes.sh PATH-TO-MINIKV
set -euo pipefail
bin=$(realpath "$1")
cache=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}
export PATH="$cache/venv/bin:$cache/bin:$PATH"
# shellcheck source=compat-tests/harness.sh
source "$(dirname "$0")/../../compat-tests/harness.sh"
cd "$scratch"
export AWS_CONFIG_FILE="$scratch/none" AWS_SHARED_CREDENTIALS_FILE="$scratch/none" AWS_EC2_METADATA_DISABLED=true
if curl -s "http://127.0.0.1:9000/" >/dev/null; then echo "port 9000 is in use; this check needs the default ports" >&2; exit 1; fi

started=$(date +%s%N)
spawn server.log "$bin" # 1
ready_when responds http://127.0.0.1:9001/readyz
eval "$("$bin" env)" # 2
echo "hello" >hello.txt
if command -v aws >/dev/null; then
  aws s3 cp --only-show-errors hello.txt s3://demo/hello.txt # 3
  took=$((($(date +%s%N) - started) / 1000000))
  aws s3 cp --only-show-errors s3://demo/hello.txt back.txt
  cmp hello.txt back.txt
  [ "$took" -lt 10000 ] || { echo "the first aws s3 cp took $took ms" >&2; exit 1; }
  echo "first aws s3 cp after $took ms and 3 commands"
else
  echo "skipped: not installed: aws"
fi
"$bin" put own.txt hello.txt
[ "$("$bin" get own.txt -)" = hello ]
"$bin" ls | grep -q own.txt
"$bin" delete own.txt
"$bin" status >/dev/null
if grep -q "$AWS_SECRET_ACCESS_KEY" server.log; then echo "the secret is in the log" >&2; exit 1; fi
if "$bin" >second.log 2>&1; then echo "a second process on the same data directory was allowed to start" >&2; exit 1; fi
stop_server || { echo "graceful shutdown failed" >&2; tail server.log >&2; exit 1; }
echo "first five minutes: ok"
