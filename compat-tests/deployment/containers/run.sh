#!/usr/bin/env bash
# Starts the image built from a static minikv, and each compose file, as a user would: run.sh [--minio-setups | --standby] [--must] BINARY
# Run as root. See engine.sh for --must and the requirements, and compose-files.sh for the tests.
# --minio-setups runs the tests of the image with a shell instead (minio-setups.sh), and --standby that of a standby.
set -euo pipefail
# docker/check.sh is a link to this file.
here=$(dirname "$(realpath "$0")")
cache=${XDG_CACHE_HOME:-$HOME/.cache}/minikv-ci
tools=$cache/docker
mkdir -p "$tools"
export PATH=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}/venv/bin:$tools/bin:$tools/usr/bin:$PATH
needs() { echo "$0 needs $1" >&2; exit 1; }

command -v aws >/dev/null || needs "the AWS CLI; compat-tests/install.sh installs it"
command -v docker-compose >/dev/null || micromamba create -y -q -p "$tools" -c conda-forge docker-compose >/dev/null ||
  needs "docker-compose 2"
[ "$1" != --standby ] || exec "$here/engine.sh" "${@:2}" "$here/compose-standby.sh"
if [ "$1" = --minio-setups ]; then
  PATH=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}/bin:$PATH
  command -v mc >/dev/null || needs "MinIO's client; compat-tests/install.sh installs it"
  exec "$here/engine.sh" "${@:2}" "$here/minio-setups.sh"
fi
# For compose.observability.yaml. Debian's package would start a service, so it is only unpacked.
if ! command -v prometheus >/dev/null; then
  package=$(mktemp -d)
  (cd "$package" && apt-get -o APT::Sandbox::User=root download -q prometheus >/dev/null && dpkg -x prometheus_*.deb "$tools") || needs "Prometheus"
  rm -r "$package"
fi
exec "$here/engine.sh" "$@" "$here/compose-files.sh"
