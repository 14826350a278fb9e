#!/usr/bin/env bash
# Sets up HEAD as a new user does: `cargo install --git`, and the README's two commands in a fresh clone.
#   tests/scripts/fresh_clone.sh [DIRECTORY]     needs root; DIRECTORY must be new, and is kept for inspection
#
# Everything runs as `nobody`, with an empty home directory. The builds have only Rust and the C compiler on their path.
# The tests also get a shell and the core utilities. Servers have their own network namespace, because they use the default ports.
set -euo pipefail
[ "$EUID" = 0 ] || { echo "skipped: a fresh clone: only root can switch to another user"; exit; }
repository=$(realpath "$(dirname "$0")/../..")
work=$(realpath -m "${1:-$(mktemp -u)}") is_kept=$# server='' namespace=minikv-fresh-$$
mkdir -m 755 "$work"
clean_up() {
  ip netns pids "$namespace" | xargs -r kill -9
  ip netns delete "$namespace"
  [ "$is_kept" != 0 ] || rm -r "$work"
}
ip netns add "$namespace"
trap clean_up EXIT
ip -n "$namespace" link set lo up

mkdir "$work"/{home,rust,compiler,utilities}
# A copy, because the toolchain is usually in a private home directory.
cp -r "$(rustc --print sysroot)"/{bin,lib} "$work/rust"
type -P cc as ld ar | xargs ln -st "$work/compiler"
{ type -P sh bash awk grep sed cmp && dpkg -L coreutils | grep '/bin/'; } | xargs ln -st "$work/utilities"
git clone --quiet --no-hardlinks "$repository" "$work/home/minikv"
chown -R nobody: "$work/home"

path=$work/rust/bin:$work/compiler
mapfile -t inherited < <(env | grep -iE '^((https?|no)_proxy|SSL_CERT_(FILE|DIR))=')
user=(setpriv --reuid nobody --regid nogroup --clear-groups env -i "${inherited[@]}" "HOME=$work/home" "PATH=$path")
offline_user=(ip netns exec "$namespace" "${user[@]}")

start_and_upload() { # BINARY SERVER-COMMAND...
  "${offline_user[@]}" "${@:2}" &
  server=$!
  until ip netns exec "$namespace" curl -sf --noproxy '*' http://127.0.0.1:9001/readyz >/dev/null; do
    kill -0 "$server"
    sleep 1
  done
  "${offline_user[@]}" "$1" cp "$work/home/minikv/README.md" s3://demo/
  "${offline_user[@]}" "$1" get demo/README.md | cmp - "$work/home/minikv/README.md"
  kill "$server"
  wait "$server"
  echo "1 passed, 0 failed"
}

cd "$work/home"
# In the clone's target directory, so that `cargo run` compiles only what it would compile differently.
"${user[@]}" cargo install --locked --git "file://$work/home/minikv" minikv --target-dir minikv/target
start_and_upload .cargo/bin/minikv .cargo/bin/minikv server

cd minikv
"${user[@]}" cargo fetch --quiet
start_and_upload target/release/minikv cargo run --release
"${offline_user[@]}" "PATH=$path:$work/utilities" cargo test --workspace

changes=$("${user[@]}" "$(type -P git)" status --porcelain)
[ -z "$changes" ] || { printf 'error: the commands changed the clone:\n%s\n' "$changes" >&2; exit 1; }
