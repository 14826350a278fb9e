#!/usr/bin/env bash
# Runs a script against a Docker engine that has the `minikv` image: engine.sh [--must] BINARY SCRIPT [ARGUMENT...]
#
# Run as root. The engine and the script have their own network, processes, mounts and control groups, and leave nothing
# behind. The script starts in an empty directory with DOCKER_HOST set, and can reach container ports on 127.0.0.1.
# IMAGE_FILES names the directory that the image was built from.
# If no engine works on this machine, prints what is missing and exits successfully, or fails if --must is given.
#
# Elsewhere: the image (docker/Dockerfile, docker/files.sh), the tests that use it (run.sh, ../helm/kubernetes.sh).
set -euo pipefail
here=$(realpath "$(dirname "$0")")

if [ "$1" = --inside ]; then
  work=$2
  shift 2
  not_here() { tail -1 "$1" >"$work/reason"; exit 3; }
  ip link set lo up
  echo '{}' >"$work/daemon.json"
  dockerd --config-file "$work/daemon.json" --data-root "$work/data" --exec-root "$work/exec" --pidfile "$work/pid" \
    --host "$DOCKER_HOST" --cgroup-parent "$CGROUP" >"$work/dockerd.log" 2>&1 &
  engine=$!
  until docker version >/dev/null 2>&1; do
    kill -0 $engine 2>/dev/null || not_here "$work/dockerd.log"
    sleep 0.1
  done
  docker build -q -f "$here/../../../docker/Dockerfile" --target packed -t minikv "$work/image" >"$work/build.log" 2>&1 ||
    { cat "$work/build.log" >&2; exit 1; }
  docker run --rm minikv --version >"$work/run.log" 2>&1 || not_here "$work/run.log"
  export IMAGE_FILES=$work/image
  mkdir "$work/script"
  cd "$work/script"
  code=0
  "$@" || code=$?
  # 3 means that the engine did not start.
  [ $code != 3 ] || code=1
  exit $code
fi

must=
if [ "$1" = --must ]; then must=yes; shift; fi
binary=$(realpath "$1")
shift
work=$(mktemp -d)
export CGROUP=minikv-check-$$ DOCKER_HOST=unix://$work/docker.sock DOCKER_BUILDKIT=0 DOCKER_CONFIG=$work/config
clean() {
  find /sys/fs/cgroup -depth -type d -path "*/$CGROUP*" -exec rmdir {} + 2>/dev/null || true
  # Killed processes may still be writing.
  rm -rf "$work" 2>/dev/null || { sleep 1; rm -rf "$work"; }
}
trap clean EXIT
not_here() {
  if [ -n "$must" ]; then echo "FAILED: cannot run containers on this machine: $1" >&2; exit 1; fi
  echo "skipped: cannot run containers on this machine: $1"
  exit 0
}

[ "$(id -u)" = 0 ] || not_here "the Docker engine requires root"
if ! command -v dockerd >/dev/null; then
  # RUNLEVEL: install the programs without starting a service.
  { apt-get update -q && RUNLEVEL=1 apt-get install -qy --no-install-recommends docker.io; } >"$work/apt" 2>&1 ||
    not_here "$(tail -1 "$work/apt")"
fi
"$here/../../../docker/files.sh" "$binary" "$work/image"
# When the first process in the namespace exits, all the processes that it started are terminated.
unshare --net --mount --pid --fork --kill-child --mount-proc "$here/engine.sh" --inside "$work" "$@" &
inside=$!
trap 'kill -9 $inside; exit 130' INT TERM
code=0
wait $inside || code=$?
if [ $code = 3 ]; then not_here "$(cat "$work/reason")"; fi
exit $code
