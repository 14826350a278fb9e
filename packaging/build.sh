#!/usr/bin/env bash
# Builds a Debian package and a tarball.
#   packaging/build.sh              an optimized, statically linked build that runs on any Linux
#   packaging/build.sh BINARY DIR   package an existing binary into DIR (default: ./packages)
set -euo pipefail
cd "$(dirname "$0")/.."
binary=${1:-}
out=$(realpath -m "${2:-packages}")
libraries=
if [ -z "$binary" ]; then
  cargo rustc --profile dist --locked -p minikv --bin minikv -- -C target-feature=+crt-static
  binary=${CARGO_TARGET_DIR:-target}/dist/minikv
elif readelf -lW "$binary" | grep -q INTERP; then
  # Require at least this machine's library version: the package targets this system and newer ones.
  libraries=", libc6 (>= $(ldd --version | sed -nE '1s/.* ([0-9.]+)$/\1/p'))"
fi
version=$("$binary" --version | cut -d' ' -f2)
architecture=$(dpkg --print-architecture)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"

files=$work/minikv-$version-linux-$(uname -m)
mkdir "$files"
install -m 755 "$binary" "$files/minikv"
strip "$files/minikv"
"$files/minikv" man "$files/man" >/dev/null
for shell in bash zsh fish; do "$files/minikv" completion "$shell" >"$files/completion.$shell"; done
install -m 644 LICENSE packaging/README.md packaging/minikv.{service,sysusers,toml} packaging/minikv-backup.{service,timer} packaging/minikv-standby.service "$files"
tar -C "$work" --owner 0 --group 0 --sort name -czf "$out/${files##*/}.tar.gz" "${files##*/}"

root=$work/root
put() { install -D -m "$1" "$files/$2" "$root/$3"; }
put 755 minikv usr/bin/minikv
for unit in minikv{,-standby}.service minikv-backup.{service,timer}; do put 644 "$unit" "usr/lib/systemd/system/$unit"; done
put 644 minikv.sysusers usr/lib/sysusers.d/minikv.conf
put 640 minikv.toml etc/minikv/minikv.toml
put 644 completion.bash usr/share/bash-completion/completions/minikv
put 644 completion.zsh usr/share/zsh/vendor-completions/_minikv
put 644 completion.fish usr/share/fish/vendor_completions.d/minikv.fish
put 644 LICENSE usr/share/doc/minikv/copyright
for page in "$files"/man/*; do put 644 "man/${page##*/}" "usr/share/man/man1/${page##*/}"; done
gzip -n9 "$root"/usr/share/man/man1/*
mkdir "$root/DEBIAN"
install -m 755 packaging/debian/{postinst,prerm,postrm} "$root/DEBIAN"
install -m 644 packaging/debian/conffiles "$root/DEBIAN"
sed "s/@VERSION@/$version/; s/@ARCHITECTURE@/$architecture/; s/@SIZE@/$(du -sk "$root" | cut -f1)/; s/@LIBRARIES@/$libraries/" \
  packaging/debian/control >"$root/DEBIAN/control"
dpkg-deb --root-owner-group -Zxz -z1 --build "$root" "$out/minikv_${version}_$architecture.deb" >/dev/null
ls "$out"
