#!/usr/bin/env bash
# tus: resumable uploads, stored in S3 by the protocol's official server.
set -u
. "$(dirname "$0")/../check.sh"
command -v node >/dev/null && [ -d "$NODE_PATH/@tus/s3-store" ] || exit 77
node "$(dirname "$0")/promises.cjs"
