#!/usr/bin/env bash
# Prints the main tables of docs/performance.md. See bench/tables.sh --help.
set -euo pipefail
exec python3 -B "$(dirname "$0")/tables.py" "$@"
