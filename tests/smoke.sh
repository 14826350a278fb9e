#!/usr/bin/env bash
# smoke.sh [EMULATOR] BIN: stores a small and a large object on drives, kills the server, and reads both back. Runs on Linux and macOS.
set -euo pipefail
minikv=("$@")
scratch=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill -9 "$server"; wait; rm -rf "$scratch"' EXIT
export MINIKV_DATA_DIR=$scratch/data
mkdir "$scratch"/d{1,2,3,4}

start() {
  : >"$scratch/ready"
  "${minikv[@]}" server --json --drives "$scratch/d{1...4}" --s3-addr 127.0.0.1:0 --http-addr 127.0.0.1:0 >"$scratch/ready" 2>"$scratch/log" &
  server=$!
  for _ in $(seq 1200); do
    [ ! -s "$scratch/ready" ] || return 0
    kill -0 "$server" || break
    sleep 0.1
  done
  cat "$scratch/log" >&2
  exit 1
}

start
for size in 1000 5000000; do
  head -c $size /dev/urandom >"$scratch/$size"
  "${minikv[@]}" put demo/$size "$scratch/$size"
done
"${minikv[@]}" drive flush
kill -9 "$server"
wait "$server" || true
start
for size in 1000 5000000; do
  "${minikv[@]}" get demo/$size | cmp - "$scratch/$size"
done
echo "1 passed, 0 failed"
