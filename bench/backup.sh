#!/usr/bin/env bash
# Measures backup and restore time, and how long a backup pauses writes: on one node, then on three.
#   bench/backup.sh [GIB]     GIB of 1 MiB objects (default: 2), plus 100,000 1 KiB objects per GiB
# Run cargo build --release -p minikv -p s3load first. Needs four times GIB of space in MINIKV_BENCH_DIR or a temporary directory.
set -euo pipefail
cd "$(dirname "$0")/.."
gib=${1:-2}
target=${CARGO_TARGET_DIR:-target}
bin=$target/release/minikv load=$target/release/s3load
[ -x "$bin" ] && [ -x "$load" ] || { echo "first: cargo build --release -p minikv -p s3load" >&2; exit 2; }
dir=$(mktemp -d "${MINIKV_BENCH_DIR:-/tmp}/minikv-bench.XXXXXX")
export MINIKV_ROOT_ACCESS_KEY=bench-access-key MINIKV_ROOT_SECRET_KEY=bench-secret-key-for-one-run MINIKV_HTTP_ENDPOINT=http://127.0.0.1:19411
server=
trap '[ -z "$server" ] || kill "$server"; wait; rm -rf "$dir"' EXIT
start() {
  rm -f "$dir/ready"
  "$bin" "$@" >"$dir/ready" 2>"$dir/log" &
  server=$!
  for _ in $(seq 300); do [ -s "$dir/ready" ] && return; sleep 0.2; done
  cat "$dir/log" >&2; exit 1
}
put() {
  "$load" --endpoint http://127.0.0.1:19410 --access "$MINIKV_ROOT_ACCESS_KEY" --secret "$MINIKV_ROOT_SECRET_KEY" --bucket bench --create-bucket --op put "$@" >/dev/null
}
timed() { # TITLE ARGUMENT...
  local TIMEFORMAT="$1: %1R s"
  time "$bin" "${@:2}"
}
pauses() { # Measured under full write load. No write may fail.
  local paused=()
  for _ in 1 2 3 4 5; do
    put --size 1KiB --concurrency 64 --duration 1 &
    sleep 0.5
    paused+=("$("$bin" backup "$dir/vault" --json | sed -E 's/.*"paused_ms":([0-9]+).*/\1/')")
    wait $!
  done
  echo "$1: writes waited ${paused[*]} ms"
}

start server --data-dir "$dir/store" --s3-addr 127.0.0.1:19410 --http-addr 127.0.0.1:19411
put --size 1MiB --count $((gib * 1024))
put --size 1KiB --count $((gib * 100000)) --concurrency 64
timed "initial backup" backup "$dir/vault"
timed "backup with no changes" backup "$dir/vault"
put --size 1KiB --count $((gib * 1000))
timed "backup with 1 percent more small objects" backup "$dir/vault"
timed "verify" backup "$dir/vault" --verify
timed "restore" restore "$dir/vault" --data-dir "$dir/restored"
pauses "one node"
kill "$server"; wait "$server"
rm -r "$dir"/{store,vault,restored}
start dev-cluster 3 --dir "$dir/cluster" --base-port 19410
pauses "three nodes"
