#!/usr/bin/env bash
# encrypted-backup.sh BIN: BIN restores encrypted-backup-1.tar.zst.
# The sample was encrypted by an independent implementation of docs/internals/formats/backup-encryption.md. Needs zstd.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd) bin=$(readlink -f "$1")
# shellcheck source=compat-tests/harness.sh
source "$here/../../compat-tests/harness.sh"
dir=$scratch

echo golden >"$dir/password"
tar --zstd -xf "$here/encrypted-backup-1.tar.zst" -C "$dir"
"$bin" backup "$dir/vault" --verify --password-file "$dir/password" --data-dir "$dir/none"
"$bin" restore "$dir/vault" --password-file "$dir/password" --data-dir "$dir/data" >/dev/null
start_minikv "$dir/log" --data-dir "$dir/data"
[ "$("$bin" get demo/small --data-dir "$dir/data")" = hello ]
[ "$("$bin" get demo/numbers --data-dir "$dir/data")" = "$(seq 13000)" ]
"$bin" backup "$dir/new" --password-file "$dir/password" --data-dir "$dir/data"
stop_server
