#!/usr/bin/env bash
# object_store, the library used by Arrow, DataFusion, Polars and delta-rs. The checks are in ../rust/src/object_store.rs.
set -u
. "$(dirname "$0")/../check.sh"
command -v minikv-compat >/dev/null || exit 77
rust_version object_store
minikv-compat object_store
