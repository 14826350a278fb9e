#!/usr/bin/env bash
# Builds minikv with the rocksdb engine and runs the tests that every engine must pass: the conformance suite, and a real
# process that switches engines.
#
# Requires libclang and a C++ compiler: apt-get install libclang-dev g++
# RocksDB takes half an hour to compile on one core. To link an existing build of the same version, set ROCKSDB_LIB_DIR.
set -euo pipefail
cd "$(dirname "$0")/../.."
command -v c++ >/dev/null || { echo "a C++ compiler is missing: apt-get install g++" >&2; exit 2; }
# One command, because each set of packages compiles the dependencies with its own features.
cargo test --locked -p minikv -p minikv-storage --features rocksdb --lib --test integration -- --include-ignored engine::conformance engines::
