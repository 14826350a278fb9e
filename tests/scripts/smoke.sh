#!/usr/bin/env bash
# smoke.sh [EMULATOR] BIN: stores a small and a large object on drives, kills the server, and reads both back. Runs on Linux and macOS.
set -euo pipefail
# shellcheck source=compat-tests/harness.sh
source "$(dirname "$0")/../../compat-tests/harness.sh"
minikv=("$@") bin=${!#} wrapper=("${@:1:$#-1}")
export MINIKV_DATA_DIR=$scratch/data
mkdir "$scratch"/d{1,2,3,4}

start() { take_ports 3; start_minikv "$scratch/log" --drives "$scratch/d{1...4}"; }

start
for size in 1000 5000000; do
  head -c $size /dev/urandom >"$scratch/$size"
  "${minikv[@]}" put demo/$size "$scratch/$size"
done
"${minikv[@]}" drive flush
kill_server
start
for size in 1000 5000000; do
  "${minikv[@]}" get demo/$size | cmp - "$scratch/$size"
done
echo "1 passed, 0 failed"
