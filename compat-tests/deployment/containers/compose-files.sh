#!/usr/bin/env bash
# Tests typical uses of the image against the Docker engine that engine.sh started. Run by run.sh.
set -Eeuo pipefail
here=$(realpath "$(dirname "$0")")
# shellcheck source=compat-tests/deployment/containers/functions.sh
source "$here/functions.sh"

size=$(docker image inspect -f '{{.Size}}' minikv)
packed=$(docker save minikv | gzip -1 | wc -c)
say "the image is $((size / 1000000)) MB, $((packed / 1000000)) MB to download"

# Start like a first-time user, with no existing settings.
export AWS_CONFIG_FILE=$PWD/none AWS_SHARED_CREDENTIALS_FILE=$PWD/none AWS_EC2_METADATA_DISABLED=true
head -c 3000000 /dev/urandom >file
s3() { aws s3 "$@" --only-show-errors; }
same_file() { rm -f back; s3 cp "s3://$1/file" back; cmp file back; }

project app compose.yaml compose.app.yaml
export APP_SECRET_KEY=secret-of-the-app
up
soon "${compose[@]}" exec -T minikv minikv env >env
(
  . ./env
  AWS_ACCESS_KEY_ID=APPKEY AWS_SECRET_ACCESS_KEY=$APP_SECRET_KEY soon s3 cp file s3://uploads/file
)
say "compose.app.yaml: the declared key writes to the declared bucket"
down

project saved compose.yaml compose.backup.yaml
export BACKUP_DIR=$PWD/vault BACKUP_EVERY=3s
install -d -o 65532 -g 65532 vault
up
has_backups() { [ "$(find vault -path '*/backups/*.zst' | wc -l)" -ge "$1" ]; }
soon has_backups 1
"${compose[@]}" restart --no-deps minikv >/dev/null 2>&1
soon has_backups $(($(find vault/backups -type f | wc -l) + 2))
grep -q 'to /backup, verified' <("${compose[@]}" exec -T minikv minikv doctor)
stop
say "compose.backup.yaml: backups continue after the server restarts"
down

project sealed compose.yaml compose.backup.yaml
export BACKUP_DIR=$PWD/sealed BACKUP_PASSWORD_FILE=$PWD/password
install -d -o 65532 -g 65532 sealed
install -o 65532 -m 400 <(echo "a password") password
up
has_encrypted_backup() { compgen -G 'sealed/minikv-encrypted/backups/*.zst' >/dev/null; }
soon has_encrypted_backup
say "compose.backup.yaml: BACKUP_PASSWORD_FILE encrypts the backups"
down

project one compose.yaml
started=$(now)
up
soon "${compose[@]}" exec -T minikv minikv env >env
. ./env
soon s3 cp file s3://demo/file
say "compose.yaml: the first aws s3 cp succeeded $(since "$started") ms after 'up'"
same_file demo
id=$("${compose[@]}" ps -q minikv)
status=/proc/$(state "$id" State.Pid)/status
[ "$(awk '/^Uid:/ { print $3 }' "$status")" = 65532 ]
[ "$(awk '/^CapEff:/ { print $2 }' "$status")" = 0000000000000000 ]
[ "$(state "$id" HostConfig.ReadonlyRootfs)" = true ]
say "the container runs as an unprivileged user and can write only to its volume"
up --wait
say "'up --wait' returns when the container is healthy"
stop
say "the container stops in $took ms, with exit code 0"
up --wait
same_file demo
say "the file still exists after a restart"
down

# The server's certificate is issued by a CA that only the client's image trusts.
docker network create https >/dev/null
docker run -d --name store --hostname store --network https -e MINIKV_TLS=auto -e MINIKV_ROOT_ACCESS_KEY=admin \
  -e MINIKV_ROOT_SECRET_KEY=of-the-https-store minikv >/dev/null
soon docker cp store:/data/tls/ca.pem ca.pem
client() {
  docker run --rm --network https -e AWS_ACCESS_KEY_ID=admin -e AWS_SECRET_ACCESS_KEY=of-the-https-store "$@" \
    minikv bucket ls --endpoint https://store:9000
}
soon client -v "$PWD/ca.pem:/etc/ssl/certs/ca-certificates.crt:ro" >buckets
! client >/dev/null 2>refused
grep -qi certificate refused || { cat refused >&2; fail "the error does not mention the certificate"; }
docker rm -fv store >/dev/null
say "a client in the image trusts the CAs in /etc/ssl/certs, and no others"

project minio check-minio.yaml
up --wait
export AWS_ACCESS_KEY_ID=operator AWS_SECRET_ACCESS_KEY=a-secret-of-theirs AWS_DEFAULT_REGION=eu-central-1
aws s3 mb s3://photos >/dev/null
s3 cp file s3://photos/file
same_file photos
curl -sf http://127.0.0.1:9000/minio/v2/metrics/cluster >metrics
grep -q '^minikv_' metrics
stop
say "a MinIO user's compose file works, with its variables and command"
down

project three compose.cluster.yaml
export MINIKV_ROOT_SECRET_KEY=of-three-nodes
started=$(now)
up --wait
export AWS_ACCESS_KEY_ID=admin AWS_SECRET_ACCESS_KEY=$MINIKV_ROOT_SECRET_KEY AWS_DEFAULT_REGION=us-east-1
soon s3 cp file s3://demo/file
say "compose.cluster.yaml: three nodes found each other by name; the first aws s3 cp succeeded $(since "$started") ms after 'up --wait'"
MINIKV_GATEWAY_JOIN=$("${compose[@]}" exec -T node-1 minikv cluster token --role gateway --join-only)
export MINIKV_GATEWAY_JOIN
compose+=(--profile gateway)
up --wait
export AWS_ENDPOINT_URL=http://127.0.0.1:9030
same_file demo
docker kill "$("${compose[@]}" ps -q node-2)" >/dev/null
soon s3 cp file s3://demo/second
say "a gateway serves requests, even when a node is killed"
up --wait
stop
say "all four stop in $took ms, with exit code 0"
down

# Grafana and Jaeger are not tested because they would have to be downloaded. Debian's Prometheus replaces the Prometheus image.
mkdir -p prometheus/bin
cp "$(command -v prometheus)" prometheus/bin/
for library in $(ldd prometheus/bin/prometheus | grep -oE '/[^ ]+'); do install -D "$library" "prometheus$library"; done
printf 'FROM scratch\nCOPY . /\nENTRYPOINT ["/bin/prometheus"]\n' |
  docker build -q -f - -t prom/prometheus:v3.5.0 prometheus >build.log 2>&1 || { cat build.log >&2; fail "cannot build the Prometheus image"; }
project watched compose.yaml compose.observability.yaml
up minikv prometheus
prometheus() { curl -sf "http://127.0.0.1:9090/api/v1/$1" >answer && grep -q "$2" answer; }
soon prometheus 'query?query=minikv_ready' '"value":\[[0-9.]*,"1"\]'
prometheus rules '"health":"'
soon prometheus 'rules' '"health":"ok"'
if grep -o '"health":"err"' answer; then cat answer >&2; fail "an alert cannot be evaluated"; fi
say "compose.observability.yaml: Prometheus scrapes the metrics and evaluates $(grep -o '"type":"alerting"' answer | wc -l) alerts"
down
echo "$passed passed, 0 failed"
