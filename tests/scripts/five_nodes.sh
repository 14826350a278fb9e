#!/usr/bin/env bash
# Runs the functional tests against five nodes and a gateway, so that no process hosts every group. Each test forms its own cluster.
#   tests/scripts/five_nodes.sh PATH-TO-MINIKV
set -euo pipefail
MINIKV_BINARY=$(realpath "${1:?usage: tests/scripts/five_nodes.sh PATH-TO-MINIKV}")
export MINIKV_BINARY MINIKV_TEST_FIVE_NODES=1
cd "$(dirname "$0")/../.."
suites=(admin audit backup bucket_snapshots console everyday_commands export grpc identity import kv notify replication rewind tls traces verify_repair_compact wire)
run() { cargo test --workspace --locked --test integration -- "$@"; }
# By exact name: a filter such as `backup::` would also select `cluster::backup::`.
mapfile -t tests < <(run --list | sed -n 's/: test$//p' | grep -E "^($(IFS='|' && echo "${suites[*]}"))::")
[ "${#tests[@]}" -gt 0 ] || { echo "no tests found" >&2; exit 1; }
run --include-ignored --test-threads "$(nproc)" --exact "${tests[@]}"
