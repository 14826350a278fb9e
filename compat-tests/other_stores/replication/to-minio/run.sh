#!/usr/bin/env bash
# Replication to a MinIO server with a self-signed certificate, and an import back from it.
set -u
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../../../clients/check.sh"
command -v minio >/dev/null && command -v openssl >/dev/null && python3 -c 'import boto3' 2>/dev/null || exit 77
minio --version | head -n 1
# shellcheck source=compat-tests/harness.sh
source "$here/../../../harness.sh"
export AWAY=https://$s3 AWAY_KEY=compat-away-key AWAY_SECRET=compat-away-secret AWAY_CA=$WORK/certs/public.crt

mkdir -p "$WORK/certs"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=minio -addext subjectAltName=IP:127.0.0.1 \
  -addext basicConstraints=critical,CA:TRUE -keyout "$WORK/certs/private.key" -out "$AWAY_CA" 2>/dev/null || exit 1
MINIO_ROOT_USER=$AWAY_KEY MINIO_ROOT_PASSWORD=$AWAY_SECRET start_minio "$AWAY" --certs-dir "$WORK/certs" "$WORK/away"

printf %s "$AWAY_SECRET" >"$WORK/secret"
step() { python3 "$here/steps.py" "$1"; }
import() { # ARGUMENTS
  MINIKV_FROM_ACCESS_KEY=$AWAY_KEY MINIKV_FROM_SECRET_KEY=$AWAY_SECRET \
    "$MINIKV_BIN" import --from "$AWAY" --from-ca-cert "$AWAY_CA" --data-dir "$STORE" --bucket "$BUCKET-away" "$@"
}
nothing_left() { import --json | grep '"copied":0' | grep -q '"updated":0'; }

check "the site is defined" "$MINIKV_BIN" site add minio --endpoint "$AWAY" --access-key "$AWAY_KEY" --secret-key-file "$WORK/secret" \
  --ca-cert "$AWAY_CA" --data-dir "$STORE"
check "its self-signed certificate is accepted" "$MINIKV_BIN" site test minio --data-dir "$STORE"
check "objects of every shape are written" step write
check "all of them are replicated" step replicated
check "later tags and legal holds are replicated" step changed
check "import copies them back, with a policy" import
check "the imported objects have MinIO's ETags" step imported
check "import again finds no difference" nothing_left
