#!/usr/bin/env bash
# A container registry that stores its layers in S3.
set -u
. "$(dirname "$0")/../check.sh"
command -v registry >/dev/null && command -v python >/dev/null || exit 77
python "$(dirname "$0")/promises.py"
