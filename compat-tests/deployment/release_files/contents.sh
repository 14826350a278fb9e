#!/usr/bin/env bash
# Unpacks and uses the files of packaging/release.sh outside the checkout: contents.sh DIR
# Needs a Docker engine, helm, jq, and the Python packages in requirements.txt.
#
# Elsewhere: installing the Debian package with systemd (debian-package.sh), installing the chart in Kubernetes (../helm/kubernetes.sh).
set -Eeuo pipefail
here=$(realpath "$(dirname "$0")")
release=$(realpath "$1")
work=$(mktemp -d) containers=() passed=0
trap '[ ${#containers[@]} = 0 ] || docker rm -fv "${containers[@]}" >/dev/null; rm -rf "$work"' EXIT
trap 'echo "FAILED at line $LINENO: $BASH_COMMAND" >&2' ERR
say() { echo "ok: $1"; passed=$((passed + 1)); }
binary=$(echo "$release"/minikv-*-linux-"$(uname -m)")
cd "$work"

(cd "$release" && sha256sum minikv* | diff - SHA256SUMS)
say "every file has its checksum"

tar -xf "$binary.tar.gz" --strip-components 1
dpkg-deb -x "$release"/minikv_*.deb deb
cmp "$binary" minikv
cmp "$binary" deb/usr/bin/minikv
"$here/../../../tests/scripts/smoke.sh" "$work/minikv" >smoke.log 2>&1 || { cat smoke.log >&2; false; }
say "the tarball and the package have the same binary, which keeps objects after a kill"

for suffix in -shell ""; do
  image=$(docker load -q -i "$binary$suffix.image.tar.gz" | sed -n 's/^Loaded image: //p')
  id=$(docker run -d --network none "$image")
  containers+=("$id")
  deadline=$((SECONDS + 120))
  until docker exec "$id" minikv health >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || { docker logs "$id" >&2; false; }
    sleep 0.5
  done
  [ -z "$suffix" ] || docker exec "$id" sh -c 'timeout 60 mc ready local && minio --version' >/dev/null
  docker exec "$id" minikv put demo/settings /etc/minikv/minikv.toml >/dev/null
  docker exec "$id" minikv get demo/settings | cmp - "$here/../../../docker/minikv.toml"
  docker cp "$id:/usr/bin/minikv" - | tar -xO | cmp - "$binary"
  say "$image has that binary, and stores an object"
done

helm lint --strict --quiet "$release"/minikv-*.tgz
[ "$(helm template store "$release"/minikv-*.tgz | awk '$1 == "image:" { print $2 }' | tr -d '"' | sort -u)" = "$image" ]
say "the chart uses $image"

python3 - "$binary"{,-shell}.cdx.json <<'END'
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
for path in sys.argv[1:]:
    if error := JsonStrictValidator(SchemaVersion.V1_5).validate_str(open(path).read()):
        sys.exit(f"{path}: {error}")
END
[ "$(jq -r '.metadata.component.hashes[0].content' "$binary.cdx.json")  -" = "$(sha256sum <"$binary")" ]
jq -e '[.components[].name] | index("rustls") and (index("proptest") or index("curl") | not)' "$binary.cdx.json" >/dev/null
jq -e '[.components[].name] | index("rustls") and index("curl")' "$binary-shell.cdx.json" >/dev/null
say "the SBOMs are valid CycloneDX, and omit the dependencies of tests"
echo "$passed passed, 0 failed"
