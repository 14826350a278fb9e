#!/usr/bin/env bash
# Assembles in DIR/shell what the image with a shell has in addition to the default one: docker/shell-files.sh DIR
#
# The programs come from this machine's Debian or Ubuntu packages, so no registry is needed. Each package is recorded in
# /var/lib/dpkg/status.d, for vulnerability scanners and the SBOM, and its license is included.
set -euo pipefail
umask 022
here=$(dirname "$0")
root=${1:?usage: docker/shell-files.sh DIR}/shell
listed=$(dpkg -L bash coreutils curl grep sed) ||
  { echo "error: the image needs these Debian packages: apt-get install bash coreutils curl grep sed" >&2; exit 1; }
mapfile -t programs < <(grep -E '^(/usr)?/bin/.' <<<"$listed" | grep -vE '/(bashbug|clear_console|rbash)$')
# ldd fails for the programs that are scripts.
mapfile -t libraries < <(ldd "${programs[@]}" 2>/dev/null | grep -oP '\s\K/\S+(?= \()' | sort -u)

mkdir -p "$root"/{data,etc,root,usr/bin,usr/share,var/lib/dpkg/status.d}
install -d -m 1777 "$root/tmp"
install -t "$root/usr/bin" "${programs[@]}" "$here/mc"
for library in "${libraries[@]}"; do install -D "$library" "$root$library"; done
ln -sfn usr/bin "$root/bin"
# Unlike dash, bash replaces itself with the last command of `sh -c`, so that the server receives SIGTERM.
ln -sf bash "$root/usr/bin/sh"
for name in minio docker-entrypoint.sh; do ln -sf minikv "$root/usr/bin/$name"; done
echo 'root:x:0:0:root:/root:/bin/sh' >"$root/etc/passwd"
echo 'root:x:0:' >"$root/etc/group"
install -m 644 /etc/os-release "$root/etc"
cp -r /usr/share/common-licenses "$root/usr/share"

# Packages list their files either with or without /usr.
mapfile -t patterns < <(realpath "${libraries[@]}" | sed -E 's|^(/usr)?|*|')
owners=$(dpkg -S "${patterns[@]}" | grep -v '^diversion ' | sed 's/: .*//' | sort -u)
for package in bash ca-certificates coreutils curl grep sed $owners; do
  name=${package%:*}
  dpkg -s "$package" >"$root/var/lib/dpkg/status.d/$name"
  install -D -m 644 "/usr/share/doc/$name/copyright" "$root/usr/share/doc/$name/copyright"
done
