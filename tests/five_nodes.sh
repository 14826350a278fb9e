#!/usr/bin/env bash
# Runs the functional tests against five nodes and a gateway, so that no process hosts every group. Each test forms its own cluster.
#   tests/five_nodes.sh PATH-TO-MINIKV
set -euo pipefail
MINIKV_BINARY=$(realpath "${1:?usage: tests/five_nodes.sh PATH-TO-MINIKV}")
export MINIKV_BINARY MINIKV_TEST_FIVE_NODES=1
cd "$(dirname "$0")/.."
suites=(admin audit backup console export grpc identity import kv notify replication tls traces upkeep wire)
cargo test --workspace --locked --no-fail-fast "${suites[@]/#/--test=}"
