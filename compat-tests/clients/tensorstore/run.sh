#!/usr/bin/env bash
# TensorStore, which makes every write conditional.
set -u
. "$(dirname "$0")/../check.sh"
command -v python >/dev/null && python -c 'import tensorstore' 2>/dev/null || exit 77
[ "$SCHEME" = http ] || export TENSORSTORE_CA_BUNDLE=$AWS_CA_BUNDLE
python "$(dirname "$0")/promises.py"
