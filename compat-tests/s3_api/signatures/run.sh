#!/usr/bin/env bash
# Sends SIGNED_REQUESTS (default: 600) botocore-signed requests that cover signing edge cases. SIGNED_SEED selects different requests.
set -u
. "$(dirname "$0")/../../clients/check.sh"
command -v python >/dev/null && python -c 'import boto3' 2>/dev/null || exit 77
python "$(dirname "$0")/promises.py"
