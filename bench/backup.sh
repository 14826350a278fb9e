#!/usr/bin/env bash
# Measures backup and restore time, and how long a backup pauses writes: on one node, then on three.
#   bench/run.sh backup [GIB]     GIB of 1 MiB objects (default: 2), plus 100,000 1 KiB objects per GiB
# Needs four times GIB of space in MINIKV_BENCH_DIR or a temporary directory.
set -euo pipefail
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
gib=${1:-2}
export MINIKV_HTTP_ENDPOINT=http://$http
put() {
  s3load --bucket bench --create-bucket --op put "$@" >/dev/null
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

start_server
put --size 1MiB --count $((gib * 1024))
put --size 1KiB --count $((gib * 100000)) --concurrency 64
timed "initial backup" backup "$dir/vault"
timed "backup with no changes" backup "$dir/vault"
put --size 1KiB --count $((gib * 1000))
timed "backup with 1 percent more small objects" backup "$dir/vault"
timed "verify" backup "$dir/vault" --verify
timed "restore" restore "$dir/vault" --data-dir "$dir/restored"
pauses "one node"
stop_server
rm -r "$dir"/{store,vault,restored}
start_cluster
MINIKV_HTTP_ENDPOINT=http://$http
pauses "three nodes"
