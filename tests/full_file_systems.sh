#!/usr/bin/env bash
# Another program fills a real file system, and again between restarts: the server must start, read and delete, and accept objects
# once there is space.
#
#   tests/full_file_systems.sh BINARY [ext4 xfs btrfs]      root only; a file system that cannot be mounted here is reported as skipped
set -euo pipefail
binary=$(realpath "$1")
shift
[ $# -gt 0 ] || set -- ext4 xfs btrfs
export MINIKV_ROOT_ACCESS_KEY=full-access-key MINIKV_ROOT_SECRET_KEY=full-secret-key-for-one-run
home=$(mktemp -d)
disk=$home/disk server='' port=19500 fills=0
mkdir "$disk"
head -c 300000 /dev/urandom >"$home/body"

stop() { # SIGNAL
  [ -z "$server" ] || { kill "-$1" "$server" && wait "$server"; } 2>/dev/null || true
  server=''
}
trap 'stop KILL; umount "$disk" 2>/dev/null || true; rm -rf "$home"' EXIT

fail() {
  echo "FAIL  $kind: $1" >&2
  tail -5 "$home/log" >&2
  exit 1
}

start() { # Uses a different port each time, so that credentials.toml changes.
  port=$((port + 3))
  "$binary" server --data-dir "$disk/data" --s3-addr 127.0.0.1:$port --http-addr 127.0.0.1:$((port + 1)) \
    --rpc-addr 127.0.0.1:$((port + 2)) >>"$home/log" 2>&1 &
  server=$!
  for _ in $(seq 600); do
    curl -sf -o /dev/null "http://127.0.0.1:$((port + 1))/readyz" && return
    kill -0 "$server" 2>/dev/null || break
    sleep 0.1
  done
  fail "the server failed to start"
}

s3() { # PATH CURL-ARGUMENTS...
  curl -sf -m 60 -H "x-amz-content-sha256: UNSIGNED-PAYLOAD" --aws-sigv4 aws:amz:us-east-1:s3 \
    --user "$MINIKV_ROOT_ACCESS_KEY:$MINIKV_ROOT_SECRET_KEY" "http://127.0.0.1:$port/full$1" "${@:2}"
}

fill() { # Some file systems find more space after a sync.
  for block in 1M 4k 4k; do
    dd if=/dev/zero of="$disk/filler-$((fills += 1))" bs=$block 2>/dev/null || true
    sync -f "$disk"
  done
}

compact() { # Compaction borrows reserved space for a checkpoint.
  if [ "$kind" != btrfs ]; then
    "$binary" compact --data-dir "$disk/data" >/dev/null || fail "compact on the full disk"
    return
  fi
  # A full btrfs may reject both the rewrite of credentials.toml and the checkpoint: docs/operations/server.md.
  local output
  output=$("$binary" compact --data-dir "$disk/data" --http-endpoint "http://127.0.0.1:$((port + 1))" 2>&1) ||
    [[ $output == *"No space left on device"* ]] || fail "compact on the full disk: $output"
}

for kind in "$@"; do
  rm -f "$home/image"
  truncate -s 512M "$home/image"
  if ! { "mkfs.$kind" -q "$home/image" && mount -o loop "$home/image" "$disk"; } >/dev/null 2>&1; then
    echo "skipped: $kind cannot be created and mounted here"
    continue
  fi
  start
  s3 "" -X PUT
  for key in $(seq 0 30); do s3 "/$key" -T "$home/body"; done
  key=0
  for signal in TERM KILL TERM KILL TERM TERM; do
    fill
    for _ in 1 2 3 4 5; do
      key=$((key + 1))
      s3 "/$key" -X DELETE || fail "DELETE $key on the full disk"
    done
    compact
    stop $signal
    fill
    start
    s3 /0 | cmp -s - "$home/body" || fail "GET after SIG$signal"
    ! s3 "/$key" -o /dev/null || fail "a deleted object reappeared after SIG$signal"
  done
  rm "$disk"/filler-*
  sync -f "$disk"
  s3 /again -T "$home/body" --retry 30 --retry-delay 1 --retry-all-errors || fail "PUT after space was freed"
  stop TERM
  umount "$disk"
  echo "ok    $kind"
done
