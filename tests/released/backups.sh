#!/usr/bin/env bash
# backups.sh BIN [KEEP]: backups give everything back that data-2fc261c.json names: versions, locks, encryption, an open upload.
#  1. One that this binary takes of the released data directory. With KEEP it is kept in that file, for a new format of backups.
#  2. Each backup-FORMAT.tar.zst, which earlier versions took of the same directory.
# Needs python3 with boto3, zstd.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd) bin=$(readlink -f "$1")
# shellcheck source=compat-tests/harness.sh
source "$here/../../compat-tests/harness.sh"
dir=$scratch
start() { start_minikv "$dir/log" --data-dir "$1"; }
restores() { # [BACKUP-FILE]
  "$bin" restore "$dir/vault" --data-dir "$dir/restored" >/dev/null
  start "$dir/restored"
  for bucket in $("$bin" bucket ls --json --data-dir "$dir/restored" | python3 -c 'import json, sys; print(*(json.loads(line)["name"] for line in sys.stdin))'); do
    # Both fail for an SSE-C object, and write the others.
    served=0 read=0
    "$bin" export "$bucket" "$dir/served" --data-dir "$dir/restored" &>/dev/null || served=$?
    "$bin" export "$bucket" "$dir/read" --backup "$dir/vault" &>/dev/null || read=$?
    [ "$served" = "$read" ]
    diff -r "$dir/served" "$dir/read"
    rm -r "$dir/served" "$dir/read"
  done
  # After the exports, because it completes the open upload.
  python3 "$here/check_data.py" "http://$s3" fixtureaccess01 fixturesecret0000001 "$here/data-2fc261c.json"
  if [[ ${1:-} != */backup-1.tar.zst ]]; then
    for key in {1..40}; do [ "$("$bin" get "batch/$key" --data-dir "$dir/restored")" = "value $key" ]; done
  fi
  stop_server
  rm -r "$dir/restored" "$dir/vault"
}

tar --zstd -xf "$here/data-2fc261c.tar.zst" -C "$dir"
start "$dir/data"
# Values that share entries need format 2.
"$bin" bucket create batch --data-dir "$dir/data" >/dev/null
python3 -c 'import json; print(json.dumps({"do": [{"put": f"batch/{key}", "value": f"value {key}"} for key in range(1, 41)]}))' |
  "$bin" batch - --data-dir "$dir/data" >/dev/null
"$bin" backup "$dir/vault" --data-dir "$dir/data"
stop_server
[ -z "${2:-}" ] || tar -C "$dir" --owner 0 --group 0 --sort name -c vault | zstd -q -19 --long=27 -o "$2"
restores
for backup in "$here"/backup-*.tar.zst; do
  tar --zstd -xf "$backup" -C "$dir"
  restores "$backup"
done

# A new backup finds its values within the whole entries that format 1 copied.
tar --zstd -xf "$here/backup-1-batch.tar.zst" -C "$dir"
"$bin" restore "$dir/vault" --data-dir "$dir/upgraded" >/dev/null
start "$dir/upgraded"
copies() { cat "$dir"/vault/data/*/*.pack | grep -ao 'value [0-9]' | wc -l; }
before=$(copies)
"$bin" backup "$dir/vault" --data-dir "$dir/upgraded"
stop_server
[ "$(copies)" = "$before" ]
restores
