#!/bin/bash
# lost-segment.sh BIN: a node that has lost its newest meta segment must not vote away acknowledged writes.
# Exit code 1: acknowledged writes are gone.
# shellcheck source=compat-tests/harness.sh
source "$(dirname "$0")/../../harness.sh"
take_ports 9
bin=$1 D=$scratch first_port=$port; declare -a P
m() { timeout 20 "$bin" "${@:2}" --data-dir "$D/$1"; }
start() { use_port $((first_port + 3 * ($1 - 1))); launch_minikv "$D/$1.log" --data-dir "$D/$1" --advertise-addr "$rpc" "${@:2}"; P[$1]=$server; }
is_healthy() { m "$1" health > /dev/null 2>&1; }
ready() { ready_when is_healthy "$1"; }

start 1; ready 1; token=$(m 1 cluster token --join-only)
for n in 2 3; do start $n --join="$token"; ready $n; done
echo before | m 1 put kv/before; sleep 8
for n in 2 3; do kill ${P[n]}; wait ${P[n]}; start $n; ready $n; done      # they have checkpoints now
kill ${P[3]}; wait ${P[3]}                                                  # node 3 is away
for i in $(seq 20); do echo "precious-$i" | m 1 put kv/k$i > /dev/null && acknowledged=$((acknowledged + 1)); done
kill -9 ${P[1]} ${P[2]}; wait ${P[1]} ${P[2]} 2> /dev/null
grep -l precious-20 "$D"/2/log/meta-*.seg | xargs rm -v                     # node 1 is untouched, and has everything
start 2; start 3; sleep 10; start 1; ready 1; sleep 5
left=$(m 1 range kv/k --json | grep -o '"key":"kv/k' | wc -l)
m 1 get kv/before; m 1 get kv/k1; for n in 1 2 3; do m $n verify --deep | tail -1; done
grep -h -E 'ERROR|WARN' "$D"/?.log | grep -v minikv_net | cut -c1-200
echo "$acknowledged acknowledged, $left left"; [[ $left == "$acknowledged" ]]
