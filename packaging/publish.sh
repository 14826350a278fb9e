#!/usr/bin/env bash
# Pushes the images of a release, and collects its files for upload: packaging/publish.sh OUT DIR...
# Each DIR is the result of release.sh for one architecture. Needs `docker login`.
#
# Always true: nothing is pushed unless all checksums match, and all directories have the same version and repository.
set -euo pipefail
fail() { echo "error: $1" >&2; exit 1; }
[ $# -ge 2 ] || { sed -n '2,3s/^# //p' "$0" >&2; exit 2; }
out=$1
shift
[ ! -e "$out" ] || fail "$out exists; choose a new directory"
image_name() { tar -xOf "$1" manifest.json | jq -er '.[0].RepoTags[0]'; }

files=() release=''
for dir; do
  (cd "$dir" && sha256sum --check --strict --quiet SHA256SUMS) || fail "$dir does not match its checksums; build it again"
  name=$(image_name "$dir"/*-shell.image.tar.gz)
  [ "$name" = "${release:=$name}" ] || fail "$dir has $name, but $1 has $release"
  while read -r _ file; do files+=("$dir/$file"); done <"$dir/SHA256SUMS"
done
[[ $release == */* ]] || fail "the image $release names no registry; run release.sh with --repository"
# Like the engine, accept plain HTTP from a registry on this machine.
insecure=()
[[ $release != 127.0.0.1:* ]] || insecure=(--insecure)

declare -A variants
for file in "${files[@]}"; do
  [[ $file == *.image.tar.gz ]] || continue
  name=$(image_name "$file")
  docker load -q -i "$file"
  variant=$name-$(docker image inspect -f '{{.Architecture}}' "$name")
  docker tag "$name" "$variant"
  docker push -q "$variant"
  variants[$name]+=" $variant"
done
for name in "${!variants[@]}"; do
  read -ra members <<<"${variants[$name]}"
  docker manifest create "${insecure[@]}" --amend "$name" "${members[@]}"
  docker manifest push "${insecure[@]}" --purge "$name"
done

mkdir -p "$out"
# Every directory has the chart, and any copy will do.
for file in "${files[@]}"; do cp "$file" "$out"; done
(cd "$out" && sha256sum minikv* >SHA256SUMS)
