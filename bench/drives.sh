#!/usr/bin/env bash
# Measures erasure coding on six drives, beside MinIO. See bench/drives.sh --help.
set -euo pipefail
exec python3 "$(dirname "$0")/drives.py" "$@"
