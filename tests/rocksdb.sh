#!/usr/bin/env bash
# Builds minikv with the rocksdb engine and runs the tests that every engine must pass: the conformance suite, and a real
# process that switches engines. Not part of .ci/run: RocksDB has 340 C++ files, which take half an hour to build on one core.
#   tests/rocksdb.sh           CARGO_TARGET_DIR and CARGO_BUILD_JOBS apply as they do for cargo
# Requires libclang (to parse the RocksDB headers) and a C++ compiler: apt-get install libclang-dev g++
set -euo pipefail
cd "$(dirname "$0")/.."
command -v c++ >/dev/null || { echo "a C++ compiler is missing: apt-get install g++" >&2; exit 2; }
# Use the release profile throughout, so that the C++ is built only once; the benchmarks need it optimized.
cargo test --release --locked -p minikv-storage --features rocksdb --lib engine::conformance
cargo test --release --locked -p minikv --features rocksdb --test integration engines:: -- --include-ignored
echo "rocksdb: all passed, $(date -u +%F), commit $(git rev-parse --short HEAD)"
