#!/usr/bin/env bash
# Django file storage in S3, configured as its documentation describes.
set -u
. "$(dirname "$0")/../check.sh"
command -v python >/dev/null && python -c 'import storages, django' 2>/dev/null || exit 77
python "$(dirname "$0")/promises.py"
