#!/usr/bin/env bash
# Another program fills a real file system, and again between restarts: the server must start, read and delete, and accept objects
# once there is space.
#
#   tests/scripts/full_file_systems.sh BINARY [ext4 xfs btrfs]      root only; a file system that cannot be mounted here is reported as skipped
set -euo pipefail
bin=$(realpath "$1")
shift
[ $# -gt 0 ] || set -- ext4 xfs btrfs
export MINIKV_ROOT_ACCESS_KEY=full-access-key MINIKV_ROOT_SECRET_KEY=full-secret-key-for-one-run
# shellcheck source=compat-tests/harness.sh
source "$(dirname "$0")/../../compat-tests/harness.sh"
disk=$scratch/disk fills=0
mkdir "$disk"
head -c 300000 /dev/urandom >"$scratch/body"

stop() { { kill "-$1" "$server" && wait "$server"; } 2>/dev/null || true; } # SIGNAL
trap 'stop_jobs; umount "$disk" 2>/dev/null || true; clean_up' EXIT

fail() {
  echo "FAIL  $kind: $1" >&2
  tail -5 "$scratch/log" >&2
  exit 1
}

start() { # Uses a different port each time, so that credentials.toml changes.
  take_ports 3
  start_minikv "$scratch/log" --data-dir "$disk/data"
}

s3() { # PATH CURL-ARGUMENTS...
  curl -sf -m 60 -H "x-amz-content-sha256: UNSIGNED-PAYLOAD" --aws-sigv4 aws:amz:us-east-1:s3 \
    --user "$MINIKV_ROOT_ACCESS_KEY:$MINIKV_ROOT_SECRET_KEY" "http://$s3/full$1" "${@:2}"
}

fill() { # Some file systems find more space after a sync.
  for block in 1M 4k 4k; do
    dd if=/dev/zero of="$disk/filler-$((fills += 1))" bs=$block 2>/dev/null || true
    sync -f "$disk"
  done
}

compact() { # Compaction borrows reserved space for a checkpoint.
  if [ "$kind" != btrfs ]; then
    "$bin" compact --data-dir "$disk/data" >/dev/null || fail "compact on the full disk"
    return
  fi
  # A full btrfs may reject both the rewrite of credentials.toml and the checkpoint: docs/operations/server.md.
  local output
  output=$("$bin" compact --data-dir "$disk/data" --http-endpoint "http://$http" 2>&1) ||
    [[ $output == *"No space left on device"* ]] || fail "compact on the full disk: $output"
}

for kind in "$@"; do
  rm -f "$scratch/image"
  truncate -s 512M "$scratch/image"
  if ! { "mkfs.$kind" -q "$scratch/image" && mount -o loop "$scratch/image" "$disk"; } >/dev/null 2>&1; then
    echo "skipped: $kind cannot be created and mounted here"
    continue
  fi
  start
  s3 "" -X PUT
  for key in $(seq 0 30); do s3 "/$key" -T "$scratch/body"; done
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
    s3 /0 | cmp -s - "$scratch/body" || fail "GET after SIG$signal"
    ! s3 "/$key" -o /dev/null || fail "a deleted object reappeared after SIG$signal"
  done
  rm "$disk"/filler-*
  sync -f "$disk"
  s3 /again -T "$scratch/body" --retry 30 --retry-delay 1 --retry-all-errors || fail "PUT after space was freed"
  stop TERM
  umount "$disk"
  echo "ok    $kind"
done
