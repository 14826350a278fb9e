#!/usr/bin/env bash
# A container registry that stores its layers in S3.
set -u
. "$(dirname "$0")/../check.sh"
command -v registry >/dev/null && command -v python >/dev/null || exit 77
# Version 2 of the registry cannot start with this variable. SSL_CERT_FILE names the same CA.
unset AWS_CA_BUNDLE
# Version 3 sends traces to a collector by default.
export OTEL_TRACES_EXPORTER=none
python "$(dirname "$0")/promises.py"
