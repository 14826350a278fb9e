#!/usr/bin/env bash
# grpcio: the official Python gRPC client, with code that grpcio-tools generates from the .proto file.
set -u
. "$(dirname "$0")/../check.sh"
command -v python >/dev/null && python -c 'import grpc_tools' 2>/dev/null || exit 77
python -m grpc_tools.protoc -I "$(dirname "$0")/../../../proto" --python_out="$WORK" --grpc_python_out="$WORK" minikv/kv.proto || exit 1
PYTHONPATH="$WORK:$PYTHONPATH" python "$(dirname "$0")/promises.py"
