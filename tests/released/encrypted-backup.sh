#!/usr/bin/env bash
# encrypted-backup.sh BIN [OLD...]: BIN restores encrypted-backup-1.tar.zst. Each OLD binary, which predates encryption, refuses a
# directory that BIN has encrypted, and changes nothing in it.
# The sample was encrypted by an independent implementation of docs/internals/formats/backup-encryption.md. Needs zstd.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd) bin=$(readlink -f "$1")
# shellcheck source=compat-tests/harness.sh
source "$here/../../compat-tests/harness.sh"
dir=$scratch
start() { bin=$1 start_minikv "$dir/log" --data-dir "$2"; }
contents() { find "$dir/new" -type f -exec sha256sum {} + | sort; }

echo golden >"$dir/password"
tar --zstd -xf "$here/encrypted-backup-1.tar.zst" -C "$dir"
"$bin" backup "$dir/vault" --verify --password-file "$dir/password" --data-dir "$dir/none"
"$bin" restore "$dir/vault" --password-file "$dir/password" --data-dir "$dir/data" >/dev/null
start "$bin" "$dir/data"
[ "$("$bin" get demo/small --data-dir "$dir/data")" = hello ]
[ "$("$bin" get demo/numbers --data-dir "$dir/data")" = "$(seq 13000)" ]
"$bin" backup "$dir/new" --password-file "$dir/password" --data-dir "$dir/data"
stop_server

before=$(contents)
for old in "${@:2}"; do
  refuses() { # MESSAGE ARGUMENT...
    if "$old" "${@:2}" 2>"$dir/said"; then echo "$old accepted: ${*:2}" >&2; exit 1; fi
    grep -q "$1" "$dir/said" || { cat "$dir/said" >&2; exit 1; }
  }
  start "$old" "$dir/old"
  refuses "Not a directory" backup "$dir/new" --keep 1 --data-dir "$dir/old"
  refuses "Not a directory" backup "$dir/new" --keep 1 --full --data-dir "$dir/old"
  refuses "use a newer minikv" restore "$dir/new" --data-dir "$dir/refused"
  stop_server
  rm -r "$dir/old"
  [ "$(contents)" = "$before" ]
done
