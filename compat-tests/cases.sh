#!/usr/bin/env bash
# cases.sh BIN: runs the application and command-line test cases.
set -euo pipefail
cd "$(dirname "$0")"

cases/run.sh "$1"
PYTHONPATH=$PWD python3 cases/commands.py "$1"
