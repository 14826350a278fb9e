#!/usr/bin/env bash
# traces.sh BIN: checks that the official OpenTelemetry collector can parse the traces that a server sends.
#
# The first run builds the collector with Go (a few minutes) in ~/.cache/minikv-compat. Set COLLECTOR to use an existing binary.
set -euo pipefail
cd "$(dirname "$0")/../../.."
bin=$(realpath "$1")
here=$PWD/compat-tests/integrations/observability/otelcol
cache=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}
collector=${COLLECTOR:-$cache/bin/otelcol-0.166.0}
if [ ! -x "$collector" ]; then
  mkdir -p "$cache/bin" "$cache/otelcol"
  cp "$here/builder.yaml" "$cache/otelcol/"
  (cd "$cache/otelcol" && CGO_ENABLED=0 go run go.opentelemetry.io/collector/cmd/builder@v0.166.0 --config builder.yaml) >"$cache/otelcol/log" 2>&1 \
    || { tail -20 "$cache/otelcol/log" >&2; exit 1; }
  cp "$cache/otelcol/out/otelcol-minikv" "$collector"
fi

source compat-tests/harness.sh
sed "s/PORT/$port/" "$here/config.yaml" >"$scratch/config.yaml"
spawn "$scratch/spans" "$collector" --config "file:$scratch/config.yaml"
ready_when grep -qs "Everything is ready" "$scratch/spans"
endpoint=http://127.0.0.1:$port

take_ports 3
OTEL_BSP_SCHEDULE_DELAY=200 start_minikv "$scratch/server.log" --data-dir "$scratch/data" --otlp-endpoint "$endpoint"
head -c 3000000 /dev/urandom >"$scratch/file"
"$bin" put demo/a "$scratch/file" --data-dir "$scratch/data" >/dev/null
"$bin" get demo/a "$scratch/back" --data-dir "$scratch/data" >/dev/null

passed=0 failed=0
for words in "service.name: Str(minikv)" "Name           : PutObject" "Name           : GetObject" "Name           : fsync and commit" \
  "Name           : stage chunks" "aws.s3.bucket: Str(demo)" "http.response.status_code: Int(200)"; do
  for _ in $(seq 50); do
    grep -qF -- "$words" "$scratch/spans" && break
    sleep 0.1
  done
  if grep -qF -- "$words" "$scratch/spans"; then
    passed=$((passed + 1))
  else
    failed=$((failed + 1))
    echo "missing from the collector output: $words" >&2
  fi
done
[ "$failed" -eq 0 ] || cat "$scratch/spans" "$scratch/server.log" >&2
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ]
