#!/usr/bin/env bash
# Measures throughput, memory and a quiet tenant's latency under overload. See bench/overload.sh --help.
set -euo pipefail
PYTHONPATH=$(dirname "$0")/../compat-tests exec python3 "$(dirname "$0")/overload.py" "$@"
