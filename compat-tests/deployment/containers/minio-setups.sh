#!/usr/bin/env bash
# Tests the image with a shell in compose files that were written for MinIO. Run by `run.sh --minio-setups`.
# curl and MinIO's client take the place of the applications. If REFERENCE_MINIO names a MinIO binary, the four setups run
# against that instead, which shows that they are valid for MinIO.
set -Eeuo pipefail
here=$(realpath "$(dirname "$0")")
# shellcheck source=compat-tests/deployment/containers/functions.sh
source "$here/functions.sh"
build() { docker build -q "$@" >build.log 2>&1 || { cat build.log >&2; return 1; }; }

export STORE_IMAGE=minikv:shell
"$here/../../../docker/shell-files.sh" "$IMAGE_FILES"
build -f "$here/../../../docker/Dockerfile" --target packed-shell -t $STORE_IMAGE "$IMAGE_FILES"
install -D "$(command -v mc)" client/mc
build -t client -f - client <<END
FROM $STORE_IMAGE
COPY mc /usr/bin/mc
STOPSIGNAL SIGKILL
ENTRYPOINT ["sleep", "infinity"]
END
if [ -n "${REFERENCE_MINIO:-}" ]; then
  STORE_IMAGE=reference
  install -D "$REFERENCE_MINIO" reference/minio
  build -t $STORE_IMAGE -f - reference <<'END'
FROM client
COPY minio /usr/local/bin/minio
ENV MINIO_UPDATE=off
STOPSIGNAL SIGTERM
ENTRYPOINT ["sh", "-c", "[ $1 != minio ] || shift; exec minio \"$@\"", "sh"]
END
fi

inside() { "${compose[@]}" exec -T "$@"; }
request() { inside application curl --silent --show-error --fail "$@"; }
signed() { request --user "$keys" --aws-sigv4 "aws:amz:$region:s3" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$@"; }
# An object must survive a clean stop and a new container, which runs the entrypoint again.
survives_restart() {
  signed -X PUT -H 'content-type: text/plain' --data-binary kept "$1"
  "${compose[@]}" stop --timeout 45 store 2>stop.log
  [ "$(state "$("${compose[@]}" ps -aq store)" State.ExitCode)" = 0 ] || fail "the server did not stop cleanly"
  up --wait --force-recreate store
  [ "$(soon signed "$1")" = kept ]
}

project langfuse minio-setups/langfuse.yaml
keys=tracer:tracersecret region=auto
up
survives_restart http://store:9000/traces/events/1.json
rejects 403 request http://store:9000/traces/events/1.json
say "Langfuse: the private bucket exists once 'mc ready local' succeeds, and accepts the region 'auto'"
down

project loki minio-setups/loki.yaml
keys=logs:logssecret region=us-east-1
up --wait
soon signed http://store:9000/log-rules >/dev/null
survives_restart http://store:9000/log-chunks/index/1
request http://store:9000/minio/v2/metrics/cluster >/dev/null
say "Loki: both directories are buckets, and the metrics are public"
down

project milvus minio-setups/milvus.yaml
keys=minioadmin:minioadmin
up --wait
soon inside -e "MC_HOST_store=http://$keys@store:9000" application mc mb store/vectors >/dev/null
survives_restart http://store:9000/vectors/segments/1
[ -n "$(ls host/vectors)" ]
say "Milvus: the default credentials work, and the data is in the host directory"
down

project iceberg minio-setups/iceberg.yaml
keys=analyst:password
up
survives_restart http://tables.store:9000/trips/metadata.json
[ "$(request http://store:9000/tables/trips/metadata.json)" = kept ]
say "Iceberg: MinIO's client sets up a public bucket, which is reachable by host name"
if [ -n "${REFERENCE_MINIO:-}" ]; then echo "$passed passed, 0 failed: MinIO"; exit; fi

"${compose[@]}" logs store >log
grep -q 'allows a weak root secret' log
ALLOW_WEAK='' rejects MINIKV_ALLOW_WEAK_ROOT_SECRET=true timeout 60 "${compose[@]}" run --rm -T store
say "a weak secret causes a warning with the variable, and an error without it"

inside store timeout 60 bash -ec '
  : >/dev/tcp/127.0.0.1/9000
  curl -sfI http://localhost:9000/minio/health/ready | grep 200
  MC_HOST_other=http://a:b@store:9000 mc ready --cluster-read other
  mc alias set own http://localhost:9000 analyst password
  mc ready own
  minikv bucket ls | grep tables' >/dev/null
rejects ignature inside store mc alias set own http://localhost:9000 analyst incorrect
rejects "not defined" inside store mc ready unknown
rejects "'mc mb' is not supported" inside store mc mb local/photos
rejects "not ready" docker run --rm --entrypoint sh $STORE_IMAGE -c 'timeout 10 mc ready local; exit $?'
say "other health checks work, and fail without a server or with a wrong secret"
down

mkdir -p parent/disk1 other
echo 'LABEL=one /data/disk1/ xfs defaults 0 0' >fstab
for mount in --tmpfs=/data/disk1 "--volume=$PWD/other:/data/disk1" "--volume=$PWD/fstab:/etc/fstab"; do
  rejects "it is a mount point" timeout 60 docker run --rm -v "$PWD/parent:/data" "$mount" $STORE_IMAGE
  [ "$(ls -A parent)" = disk1 ]
done
say "a mount point does not become a bucket, even while its disk is not mounted"

install -d -o 1000 -g 1000 owned
docker run -d --name unprivileged --user 1000:1000 --read-only --cap-drop ALL -v "$PWD/owned:/data" --entrypoint sh $STORE_IMAGE \
  -c 'mkdir -p /data/photos; /usr/bin/docker-entrypoint.sh minio server /data' >/dev/null
docker exec unprivileged timeout 60 sh -c 'mc ready local && minikv ls photos/' >output 2>&1
say "the image also runs unprivileged and read-only"
echo "$passed passed, 0 failed"
