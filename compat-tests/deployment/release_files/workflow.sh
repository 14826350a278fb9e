#!/usr/bin/env bash
# Runs the steps of the release workflow against a private Docker engine and registry: workflow.sh BINARY
# Run as root. Installs its tools with micromamba, pip and apt. Nothing is uploaded to another machine.
set -Eeuo pipefail
here=$(realpath "$(dirname "$0")")
packaging=$here/../../../packaging

if [ "$1" != --inside ]; then
  binary=$(realpath "$1")
  tools=${XDG_CACHE_HOME:-$HOME/.cache}/minikv-ci/release
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  [ -x "$tools/bin/actionlint" ] || micromamba create -y -q -p "$tools" -c conda-forge actionlint=1.7.12 kubernetes-helm >/dev/null
  [ -x "$tools/venv/bin/pip" ] || python3 -m venv "$tools/venv"
  "$tools/venv/bin/pip" install -q --disable-pip-version-check -r "$here/requirements.txt"
  # Debian's package would start a service, so it is only unpacked.
  [ -x "$tools/usr/bin/docker-registry" ] ||
    (cd "$work" && apt-get -o APT::Sandbox::User=root download -q docker-registry >/dev/null && dpkg -x docker-registry_*.deb "$tools")
  export PATH=$tools/venv/bin:$tools/bin:$tools/usr/bin:$PATH

  actionlint "$here"/../../../.github/workflows/*.yml
  echo "1 passed, 0 failed: actionlint"
  # Downloads the crates for the SBOM, because the engine's namespace has no network.
  cargo tree --manifest-path "$here/../../../Cargo.toml" --locked -p minikv >/dev/null
  "$here/../containers/engine.sh" --must "$binary" "$here/workflow.sh" --inside "$binary" "$work/assets"
  "$here/debian-package.sh" "$work"/assets/minikv_*.deb
  exit
fi

binary=$2 assets=$3 registry=127.0.0.1:5000
# shellcheck source=compat-tests/deployment/containers/functions.sh
source "$here/../containers/functions.sh"
version=$("$binary" --version | cut -d' ' -f2)

rejects "Cargo.toml has version" "$packaging/release.sh" --binary "$binary" --tag v0.0.0 release
rejects "is not minikv" "$packaging/release.sh" --binary /bin/true release
rejects "without a tag" "$packaging/release.sh" --binary "$binary" --repository minikv:latest release
rejects "choose a new directory" "$packaging/release.sh" --binary "$binary" .
say "a wrong tag, binary, repository or directory is rejected"

"$packaging/release.sh" --binary "$binary" --repository $registry/minikv release
docker image prune -af >/dev/null
"$here/contents.sh" release

echo "{version: 0.1, storage: {filesystem: {rootdirectory: '$PWD/registry'}}, http: {addr: '$registry'}}" >registry.yaml
docker-registry serve registry.yaml >registry.log 2>&1 &
soon curl -fsS http://$registry/v2/ >/dev/null
cp -r release damaged
echo >>"damaged/minikv-$version.tgz"
rejects "does not match its checksums" "$packaging/publish.sh" "$assets" release damaged
curl -fsS http://$registry/v2/_catalog | jq -e '.repositories == []' >/dev/null
say "nothing is pushed if a file is damaged"

"$packaging/publish.sh" "$assets" release >/dev/null
diff -r release "$assets"
docker image prune -af >/dev/null
for tag in "$version" "$version-shell"; do
  docker pull -q "$registry/minikv:$tag" >/dev/null
  [ "$(docker run --rm "$registry/minikv:$tag" --version)" = "$("$binary" --version)" ]
done
say "both images can be pulled from the registry"
echo "$passed passed, 0 failed"
