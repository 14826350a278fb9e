#!/usr/bin/env bash
# Completely fills a small file system five times, with small and large objects (gateway/tests/disk_full.rs).
#
#   tests/scripts/disk_full.sh [SIZE [small|large]]
#
# SIZE is that of the tmpfs, 2G by default. Without root, the script prints "skipped".
#
# MINIKV_BINARY is the server binary. If unset, a release binary is built, because a dev build is too slow at this size.
set -eu
cd "$(dirname "$0")/../.."
size=${1:-2G}
[[ ${2:-} =~ ^(small|large|)$ ]] || { echo "error: the second argument must be small or large" >&2; exit 2; }
if [ "$(id -u)" != 0 ]; then
    echo "skipped: mounting a tmpfs requires root"
    exit 0
fi
dir=$(mktemp -d)
trap 'umount --lazy "$dir" 2>/dev/null || true; rmdir "$dir"' EXIT
if ! mount -t tmpfs -o "size=$size,mode=700" minikv-disk-full "$dir"; then
    echo "skipped: cannot mount a tmpfs on this machine"
    exit 0
fi
if [ -z "${MINIKV_BINARY:-}" ]; then
    cargo build --release --locked -p minikv
    MINIKV_BINARY=${CARGO_TARGET_DIR:-$PWD/target}/release/minikv
fi
export MINIKV_BINARY MINIKV_FULL_DIR=$dir
cargo test --locked --workspace --test integration "disk_full::disk_full_of_${2:-}" -- --include-ignored --test-threads 1 --nocapture
