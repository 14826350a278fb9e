#!/usr/bin/env bash
# Installs a package on Debian with systemd, uses and kills the service, then removes and reinstalls it: debian-package.sh FILE.deb
# Run as root. Debian runs from a directory, without a network. Creating it takes a minute on the first run; the rest takes 30 seconds.
set -euo pipefail
package=$(realpath "$1")
here=$(realpath "$(dirname "$0")")
cache=${XDG_CACHE_HOME:-$HOME/.cache}/minikv-ci
base=$cache/bookworm.tar
mkdir -p "$cache"
if [ ! -e "$base" ]; then
  no_debian() { echo "FAILED: cannot create a Debian system on this machine: $1" >&2; exit 1; }
  command -v mmdebstrap >/dev/null && command -v systemd-nspawn >/dev/null ||
    { apt-get update -q && apt-get install -qy --no-install-recommends mmdebstrap systemd-container; } >"$cache/mmdebstrap.log" 2>&1 ||
    no_debian "$(tail -1 "$cache/mmdebstrap.log")"
  # Does a third of the work of debootstrap, and skips the fsync after each file.
  mmdebstrap --variant=minbase --include=systemd-sysv,dbus,libnss-systemd --dpkgopt=force-unsafe-io \
    bookworm "$base.new.tar" >"$cache/mmdebstrap.log" 2>&1 || no_debian "$(tail -1 "$cache/mmdebstrap.log")"
  mv "$base.new.tar" "$base"
fi
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
tar -C "$root" -xf "$base"
# Without a machine ID, systemd treats this as a first boot and may prompt on the console.
tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
install -D "$package" "$root/check/minikv.deb"
install "$here/debian-package-inside.sh" "$root/check/"
install -m 644 "$here/debian-package.service" "$root/etc/systemd/system/"
mkdir -p "$root/etc/systemd/system/multi-user.target.wants"
ln -s ../debian-package.service "$root/etc/systemd/system/multi-user.target.wants/"
nspawn=(systemd-nspawn --quiet --directory "$root" --register=no --keep-unit --private-network --console=pipe)
timeout 30 "${nspawn[@]}" /bin/true </dev/null >"$root/check/console" 2>&1 ||
  { echo "FAILED: cannot start a container on this machine: $(tail -1 "$root/check/console")" >&2; exit 1; }
timeout 120 "${nspawn[@]}" --boot </dev/null >"$root/check/console" 2>&1 || { tail -50 "$root/check/console" >&2; exit 1; }
cat "$root/check/log"
[ "$(cat "$root/check/result")" = passed ]
