#!/usr/bin/env bash
# Builds the manual as a searchable book, and checks every link and anchor in it. Needs mdbook and lychee, or micromamba to install them.
#   docs/book.sh [DIRECTORY]     by default target/book; open index.html there
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
out=$(realpath -m "${1:-${CARGO_TARGET_DIR:-$root/target}/book}")
# mdbook empties its output directory.
if [ -n "$(ls -A "$out" 2>/dev/null)" ] && [ ! -e "$out/.nojekyll" ]; then
  echo "error: $out is not empty and does not contain an earlier book" >&2
  exit 2
fi
if ! command -v mdbook >/dev/null || ! command -v lychee >/dev/null; then
  tools=${XDG_CACHE_HOME:-$HOME/.cache}/minikv-ci/book
  [ -x "$tools/bin/mdbook" ] || micromamba create -y -q -p "$tools" -c conda-forge mdbook=0.5.2 lychee=0.23.0 >/dev/null ||
    { echo "skipped: the book: mdbook and lychee could not be installed"; exit 0; }
  PATH=$tools/bin:$PATH
fi

# Pages link to files all over the repository, so the book's source mirrors its layout.
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
mkdir "$work/src"
cd "$root"
cp -rL --parents ./*.md docs clients/*/examples docker proto/minikv packaging/helm/minikv/values.yaml "$work/src"
grep -oP '\]\(\.\./\.\./\K[^)]+\.rs' docs/internals/reliability.md | sort -u | xargs cp --parents -t "$work/src"
cp docs/book.toml docs/book.css "$work"
# The sidebar is the index without its descriptions. The index is also a page, after the introduction.
sed -e 's|^## |# |; s|\.md): .*|.md)|; s|](|](docs/|; s|](docs/\.\./|](|' \
  -e '/^\[Introduction]/a [All pages](docs/README.md)' docs/README.md >"$work/src/SUMMARY.md"
for page in $(cd docs && find . -name '*.md' ! -path ./README.md -printf '%P\n'); do
  grep -qF "]($page)" docs/README.md || { echo "error: docs/$page is missing from docs/README.md" >&2; exit 1; }
done
MDBOOK_LOG=warn mdbook build --dest-dir "$out" "$work"
# index.html and print.html repeat other pages.
find "$out" -name '*.html' ! -name index.html ! -name print.html ! -name 404.html -print0 |
  xargs -0 lychee --offline --include-fragments --no-progress
echo "1 passed, 0 failed"
