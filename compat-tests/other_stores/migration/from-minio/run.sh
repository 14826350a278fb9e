#!/usr/bin/env bash
# Migrates from a MinIO server with each method in docs/guides/from-minio.md: minikv import, mc mirror, rclone sync.
set -u
. "$(dirname "$0")/../../../clients/check.sh"
command -v minio >/dev/null && command -v mc >/dev/null && command -v rclone >/dev/null || exit 77
minio --version | head -n 1
# shellcheck source=compat-tests/harness.sh
source "$(dirname "$0")/../../../harness.sh"

old=http://$s3 keys=(compat-old-key compat-old-secret)
MINIO_ROOT_USER=${keys[0]} MINIO_ROOT_PASSWORD=${keys[1]} start_minio "$old" "$WORK/old"

export MC_CONFIG_DIR="$WORK/mc"
if [ "$SCHEME" = https ]; then mkdir -p "$MC_CONFIG_DIR/certs/CAs" && cp "$CA" "$MC_CONFIG_DIR/certs/CAs/minikv.pem"; fi
mc="mc --quiet --no-color"
remote() { # ENDPOINT KEY SECRET: an rclone remote
  echo ":s3,provider=Minio,endpoint='$1',access_key_id='$2',secret_access_key='$3':"
}
from=$(remote "$old" "${keys[@]}") to=$(remote "$ENDPOINT" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY")

# The source store has versions, a delete marker, tags, a multipart object and a locked object.
fill() {
  $mc alias set old "$old" "${keys[@]}" && $mc alias set new "$ENDPOINT" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" \
    && $mc mb --with-lock "old/$BUCKET" && $mc mirror "$DATA/tree" "old/$BUCKET/tree" \
    && $mc cp --attr 'Content-Type=text/x-five;colour=blue' --tags 'team=a' "$DATA/five" "old/$BUCKET/five" \
    && $mc cp "$DATA/over-64k" "old/$BUCKET/five" && $mc cp "$DATA/five" "old/$BUCKET/gone" && $mc rm "old/$BUCKET/gone" \
    && $mc cp "$DATA/100MiB" "old/$BUCKET/100MiB" && $mc cp --retention-mode governance --retention-duration 1d "$DATA/five" "old/$BUCKET/kept"
}
import() { # ARGUMENTS
  env -u AWS_CA_BUNDLE MINIKV_FROM_ACCESS_KEY="${keys[0]}" MINIKV_FROM_SECRET_KEY="${keys[1]}" MINIKV_ACCESS_KEY="$AWS_ACCESS_KEY_ID" \
    MINIKV_SECRET_KEY="$AWS_SECRET_ACCESS_KEY" "$MINIKV_BIN" import --from "$old" --endpoint "$ENDPOINT" ${CA:+--ca-cert "$CA"} --bucket "$BUCKET" "$@"
}
versions() { # ALIAS
  $mc ls --recursive --versions --json "$1/$BUCKET" | python3 -c 'import json, sys
for line in sys.stdin:
    found = json.loads(line)
    print(found["key"], found["versionOrdinal"], found.get("isDeleteMarker", False), found["size"], found.get("etag"))'
}

check "MinIO has a bucket with versions, tags and locks" fill
check "import copies it" import
check "every version is imported with its ETag" bash -c "$(declare -f versions); mc='$mc' BUCKET='$BUCKET'; [ \$(versions old | wc -l) -gt 205 ] && diff <(versions old) <(versions new)"
check "tags and metadata are imported" bash -c "$mc tag list --json --version-id \"\$($mc ls --versions --json new/$BUCKET/five | sed -n 's/.*\"versionId\":\"\([^\"]*\)\".*/\1/p' | tail -n 1)\" new/$BUCKET/five | grep -q '\"team\":\"a\"'"
check "the lock is imported" bash -c "$mc retention info new/$BUCKET/kept | grep -qi governance"
check "import again copies nothing" bash -c "$(declare -f import); keys=(${keys[*]}) old='$old' CA='${CA:-}'; import --json | grep -q '\"copied\":0'"
check "mc mirror copies the newest versions" bash -c "$mc mb --with-lock new/$BUCKET-mc && $mc mirror --preserve old/$BUCKET new/$BUCKET-mc"
check "mc diff finds no difference" bash -c "[ -z \"\$($mc diff old/$BUCKET new/$BUCKET-mc)\" ]"
check "rclone sync copies them, too" rclone sync --checksum --metadata "$from$BUCKET" "$to$BUCKET-rclone"
check "rclone check finds no difference" rclone check "$from$BUCKET" "$to$BUCKET-rclone"
check "replication into minikv is rejected with an error that suggests minikv import" refused "minikv import" $mc replicate add "old/$BUCKET" --remote-bucket "${ENDPOINT/:\/\//://$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY@}/$BUCKET-mc"
