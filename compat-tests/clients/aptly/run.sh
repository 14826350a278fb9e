#!/usr/bin/env bash
# aptly: publishes a Debian repository to a bucket, with Signature Version 4 and, as old configurations require, Version 2.
set -u
. "$(dirname "$0")/../check.sh"
command -v aptly >/dev/null && command -v dpkg-deb >/dev/null || exit 77
echo "aptly $(aptly version | sed 's/.*: //')"

# aptly's Version 2 signatures omit `delete`, which S3 requires to be signed, so it has a setting to delete objects one at a time.
endpoint() { # NAME VERSION-2
  printf '"%s": {"region": "us-east-1", "bucket": "%s", "endpoint": "%s", "prefix": "%s", "acl": "private", "forceSigV2": %s, "disableMultiDel": %s}' \
    "$1" "$BUCKET" "$ENDPOINT" "$1" "$2" "$2"
}
cat >"$WORK/aptly.conf" <<EOF
{"rootDir": "$WORK/aptly", "architectures": ["all"], "gpgDisableSign": true, "gpgDisableVerify": true,
 "S3PublishEndpoints": {$(endpoint new false), $(endpoint old true)}}
EOF
apt() { aptly -config="$WORK/aptly.conf" "$@"; }

package() { # VERSION
  mkdir -p "$WORK/hello-$1/DEBIAN" "$WORK/hello-$1/usr/share/hello"
  printf 'Package: hello-minikv\nVersion: %s\nArchitecture: all\nMaintainer: Nobody <nobody@example.com>\nDescription: says hello\n' "$1" \
    >"$WORK/hello-$1/DEBIAN/control"
  echo "hello $1" >"$WORK/hello-$1/usr/share/hello/text"
  dpkg-deb --root-owner-group --build "$WORK/hello-$1" "$WORK/hello-minikv_$1_all.deb"
}
published() { # PREFIX VERSION: checks the files that apt would read
  aws s3 cp --quiet "s3://$BUCKET/$1/dists/stable/main/binary-all/Packages" "$WORK/Packages" && grep -qx "Version: $2" "$WORK/Packages" \
    && aws s3 cp --quiet "s3://$BUCKET/$1/$(grep -o "pool/.*_$2_all.deb" "$WORK/Packages")" "$WORK/fetched.deb" \
    && cmp "$WORK/fetched.deb" "$WORK/hello-minikv_$2_all.deb"
}

check "create a bucket for packages" aws s3 mb "s3://$BUCKET"
package 1.0 >/dev/null
check "create the repository" apt repo create -distribution=stable -component=main hello
check "add a package" apt repo add hello "$WORK/hello-minikv_1.0_all.deb"
for where in new old; do
  check "publish ($where signatures)" apt publish repo -skip-signing hello "s3:$where:"
  check "apt can read it ($where signatures)" published "$where" 1.0
done
package 1.1 >/dev/null
check "add the next version" apt repo add hello "$WORK/hello-minikv_1.1_all.deb"
for where in new old; do
  check "publish the update ($where signatures)" apt publish update -skip-signing stable "s3:$where:"
  check "apt reads the next version ($where signatures)" published "$where" 1.1
  check "unpublish ($where signatures)" apt publish drop stable "s3:$where:"
done
check "nothing is left in the bucket" bash -c "[ -z \"\$(aws s3 ls --recursive 's3://$BUCKET')\" ]"
