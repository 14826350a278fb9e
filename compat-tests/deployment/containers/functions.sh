# shellcheck shell=bash
# What the tests of containers share. They run in an empty directory, against the engine of engine.sh.
compose_files=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../../../docker")
passed=0
now() { date +%s%N; }
since() { echo $((($(now) - $1) / 1000000)); }
say() { echo "ok: $1"; passed=$((passed + 1)); }
fail() { echo "FAILED: $1" >&2; return 1; }
ended() {
  echo "FAILED at line $1: $2" >&2
  for container in $(docker ps -aq); do
    docker inspect -f '== {{.Name}}: {{.State.Status}}, exit code {{.State.ExitCode}}' "$container"
    docker logs --tail 15 "$container"
  done >&2 2>&1 || true
}
trap 'ended $LINENO "$BASH_COMMAND"; trap - ERR' ERR

# shellcheck source=compat-tests/deployment/containers/polling.sh
source "$(dirname "${BASH_SOURCE[0]}")/polling.sh"
state() { docker inspect -f "{{.$2}}" "$1"; }
# Selects the Compose project for the following steps: project NAME FILE...
project() {
  compose=(docker-compose -p "$1")
  for file in "${@:2}"; do compose+=(-f "$compose_files/$file"); done
}
up() { "${compose[@]}" up -d "$@" >up.log 2>&1 || { cat up.log >&2; return 1; }; }
# Stops all containers with SIGTERM. Each must exit cleanly and promptly.
stop() {
  local started id
  started=$(now)
  "${compose[@]}" stop >/dev/null 2>&1
  took=$(since "$started")
  for id in $("${compose[@]}" ps -aq); do
    [ "$(state "$id" State.ExitCode)" = 0 ] || fail "$(state "$id" Name): exit code $(state "$id" State.ExitCode)"
  done
  [ "$took" -lt 15000 ] || fail "shutdown took $took ms"
}
down() { "${compose[@]}" down -v >/dev/null 2>&1; }
# rejects TEXT COMMAND...: the command must fail, and print the text.
rejects() {
  if "${@:2}" >output 2>&1; then fail "succeeded: ${*:2}"; fi
  grep -qF -- "$1" output || { cat output >&2; fail "the error does not contain: $1"; }
}
