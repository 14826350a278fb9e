#!/usr/bin/env bash
# Follows a primary with compose.standby.yaml, and takes over. Run by run.sh --standby.
set -Eeuo pipefail
here=$(realpath "$(dirname "$0")")
# shellcheck source=compat-tests/deployment/containers/functions.sh
source "$here/functions.sh"

project second compose.yaml compose.standby.yaml
(
  export STANDBY_PRIMARY=https://primary:9001 STANDBY_CA=$PWD/ca.pem MINIKV_ROOT_ACCESS_KEY=operator MINIKV_ROOT_SECRET_KEY=secret-of-the-primary
  docker run -d --name primary --hostname primary -e MINIKV_ROOT_ACCESS_KEY -e MINIKV_ROOT_SECRET_KEY minikv server --tls auto >/dev/null
  soon docker exec primary minikv bucket create followed >/dev/null
  docker cp primary:/data/tls/ca.pem ca.pem
  "${compose[@]}" create >/dev/null 2>&1
  docker network connect second_default primary
  up
  has_copy() { grep -q 'ago)' <("${compose[@]}" exec -T minikv minikv status); }
  soon has_copy
  docker rm -fv primary >/dev/null
  stop
  "${compose[@]}" run -T --rm minikv restore --promote --yes --ca-cert /ca.pem --data-dir /data >/dev/null
)
project second compose.yaml
up
soon "${compose[@]}" exec -T minikv minikv ls followed
say "compose.standby.yaml: the standby follows over TLS, and takes over"
down
echo "$passed passed, 0 failed"
