#!/usr/bin/env bash
# Runs the same load against each of several local S3 servers and compares the cost. See bench/compare.sh --help.
set -euo pipefail
exec python3 "$(dirname "$0")/compare.py" "$@"
