#!/usr/bin/env bash
# ClickHouse (the chDB library), with tables stored in S3. HTTP only, because the library trusts only the system CAs.
set -u
. "$(dirname "$0")/../check.sh"
command -v python >/dev/null && python -c 'import chdb' 2>/dev/null || exit 77
[ "$SCHEME" = http ] || { echo "chdb is tested over http only"; exit 0; }
python "$(dirname "$0")/promises.py"
