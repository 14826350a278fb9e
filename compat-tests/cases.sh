#!/usr/bin/env bash
# cases.sh BIN: runs the application test cases.
set -euo pipefail
cd "$(dirname "$0")"

cases/run.sh "$1"
