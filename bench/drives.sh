#!/usr/bin/env bash
# Runs the same load against each of several local S3 servers and drivess the cost. See bench/drives.sh --help.
set -euo pipefail
exec python3 "$(dirname "$0")/drives.py" "$@"
