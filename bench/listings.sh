#!/usr/bin/env bash
# Measures the server CPU time of listings, beside MinIO. See bench/listings.sh --help.
set -euo pipefail
PYTHONPATH=$(dirname "$0")/../compat-tests exec python3 "$(dirname "$0")/listings.py" "$@"
