#!/usr/bin/env bash
# cases.sh BIN: runs the cases of applications.
set -euo pipefail
cd "$(dirname "$0")"

cases/run.sh "$1"
