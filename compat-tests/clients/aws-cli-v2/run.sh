#!/usr/bin/env bash
# Debian's older AWS CLI 2. It predates the 2025 SDK change, so it sends Content-MD5 and no trailers. Runs the same
# checks as the current CLI, except those that need options it lacks.
set -u
here=$(cd "$(dirname "$0")" && pwd)
/usr/bin/aws --version 2>/dev/null | grep -q '^aws-cli/2' || exit 77
# This version does not support AWS_ENDPOINT_URL, and must never contact any other endpoint.
mkdir -p "$WORK/bin"
printf '#!/bin/sh\nexec /usr/bin/aws --endpoint-url "%s" "$@"\n' "$ENDPOINT" >"$WORK/bin/aws"
chmod +x "$WORK/bin/aws"
OLD_AWS=yes PATH="$WORK/bin:$PATH" exec bash "$here/../aws-cli/run.sh"
