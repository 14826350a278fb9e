#!/usr/bin/env bash
# Builds the files of a release for this machine's architecture: packaging/release.sh [OPTION...] DIR
#   --binary FILE       package this static build of the checkout, instead of compiling one
#   --repository NAME   the name of the images, also in the Helm chart (default: minikv)
#   --tag vVERSION      require a clean checkout of this tag, with that version in Cargo.toml and CHANGELOG.md
#
# Always true: nothing is published, and DIR appears only when it is complete.
# Elsewhere: testing the files (compat-tests/deployment/release_files), publishing them (publish.sh).
set -euo pipefail
umask 022
fail() { echo "error: $1" >&2; exit 1; }
usage() { sed -n '2,5s/^# //p' "$0" >&2; exit 2; }

binary='' repository=minikv tag=''
while [ $# -gt 1 ]; do
  [ -n "$2" ] || usage
  case $1 in
    --binary) binary=$(realpath -e "$2") ;;
    --repository) repository=$2 ;;
    --tag) tag=$2 ;;
    *) usage ;;
  esac
  shift 2
done
[[ ${1:-} == [!-]* ]] || usage
out=$(realpath -m "$1")
cd "$(dirname "$0")/.."
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)

check_inputs() {
  local tool found
  [ ! -e "$out" ] || fail "$out exists; choose a new directory"
  [[ $repository =~ ^([a-z0-9.-]+:[0-9]+/)?[a-z0-9][a-z0-9._/-]*$ ]] || fail "--repository must be a lowercase image name without a tag"
  if [ -n "$tag" ]; then
    [ "$tag" = "v$version" ] || fail "the tag is $tag, but Cargo.toml has version $version"
    found=$(awk '/^## / { print $2; exit }' CHANGELOG.md)
    [ "$found" = "$version" ] || [ "$found.0" = "$version" ] || fail "the first section of CHANGELOG.md is $found; rename it to $version"
    git tag --points-at HEAD | grep -qxF "$tag" || fail "the checkout is not at $tag"
    [ -z "$(git status --porcelain)" ] || fail "the checkout has uncommitted changes"
  fi
  if [ -n "$binary" ]; then
    found=$("$binary" --version | cut -d' ' -f1,2)
    [ "$found" = "minikv $version" ] || fail "$binary is not minikv $version; build it from this checkout"
  fi
  for tool in cargo curl docker dpkg-deb helm python3 readelf strip; do
    command -v $tool >/dev/null || fail "$tool is not installed"
  done
  docker version >/dev/null || fail "the images need a running Docker engine"
}

build_image() { # TARGET SUFFIX
  local name=$repository:$version$2
  docker build -q -f docker/Dockerfile --target "$1" -t "$name" --label "org.opencontainers.image.version=$version" "$work/image" >/dev/null
  docker save "$name" | gzip -n >"$files/$stem$2.image.tar.gz"
}

build_chart() {
  cp -r packaging/helm/minikv "$work/chart"
  sed -i "s|^  repository: minikv$|  repository: $repository|" "$work/chart/values.yaml"
  helm package "$work/chart" --version "$version" --app-version "$version" --destination "$files" >/dev/null
}

check_inputs
mkdir -p "$(dirname "$out")"
work=$(mktemp -d "$out.XXXXXX")
trap 'rm -rf "$work"' EXIT
files=$work/files stem=minikv-$version-linux-$(uname -m)

packaging/build.sh "$binary" "$files" >/dev/null
tar -C "$work" -xf "$files/$stem.tar.gz"
install "$work/$stem/minikv" "$files/$stem"
docker/files.sh "$files/$stem" "$work/image"
docker/shell-files.sh "$work/image"
build_image packed ""
build_image packed-shell -shell
build_chart
python3 packaging/sbom.py "$files/$stem" >"$files/$stem.cdx.json"
python3 packaging/sbom.py "$files/$stem" --image "$work/image/shell" >"$files/$stem-shell.cdx.json"
(cd "$files" && sha256sum minikv* >SHA256SUMS)
mv -T "$files" "$out"
ls "$out"
