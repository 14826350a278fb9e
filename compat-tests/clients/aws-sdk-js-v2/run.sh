#!/usr/bin/env bash
# Presigned URLs of aws-sdk, the AWS SDK for JavaScript version 2.
set -u
command -v node >/dev/null && [ -d "$NODE_PATH/aws-sdk" ] || exit 77
AWS_SDK_JS_SUPPRESS_MAINTENANCE_MODE_MESSAGE=1 node "$(dirname "$0")/promises.cjs"
