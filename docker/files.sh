#!/bin/sh
# Assembles the image's files for a static minikv binary: docker/files.sh BINARY DIR
#
# The image contains nothing else, so every system file that minikv needs is added here. For name resolution, Docker provides
# /etc/hosts and /etc/resolv.conf.
#
# To test with a debug build, set ALLOW_DYNAMIC=1, which adds its shared libraries.
set -eu
here=$(dirname "$0")
if [ "${ALLOW_DYNAMIC:-}" = 1 ]; then
    for library in $(ldd "$1" | grep -oE '/[^ ]+'); do install -D "$library" "$2/root$library"; done
elif readelf -lW "$1" | grep -q INTERP; then
    echo "$1 needs shared libraries, but the image has none. Build it with:" >&2
    echo "  cargo rustc --release --locked -p minikv --bin minikv -- -C target-feature=+crt-static" >&2
    exit 1
fi
mkdir -p "$2/root" "$2/owned"
install -D "$1" "$2/root/usr/bin/minikv"
strip "$2/root/usr/bin/minikv"
install -D -m 644 "$here/minikv.toml" "$2/root/etc/minikv/minikv.toml"
# For HTTPS connections to other servers: import, replication, webhooks.
install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$2/root/etc/ssl/certs/ca-certificates.crt"
install -d -m 700 "$2/owned/data"
# Mount points for drives. A new volume inherits their owner.
for number in $(seq 16); do install -d -m 700 "$2/owned/data$number"; done
