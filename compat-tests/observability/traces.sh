#!/usr/bin/env bash
# traces.sh BIN: checks that the official OpenTelemetry collector can parse the traces that a server sends.
#
# The first run builds the collector with Go (a few minutes) in ~/.cache/minikv-compat. Set COLLECTOR to use an existing binary.
set -euo pipefail
cd "$(dirname "$0")/../.."
bin=$(realpath "$1")
here=$PWD/compat-tests/observability/otelcol
cache=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}
collector=${COLLECTOR:-$cache/bin/otelcol-0.166.0}
if [ ! -x "$collector" ]; then
  mkdir -p "$cache/bin" "$cache/otelcol"
  cp "$here/builder.yaml" "$cache/otelcol/"
  (cd "$cache/otelcol" && CGO_ENABLED=0 go run go.opentelemetry.io/collector/cmd/builder@v0.166.0 --config builder.yaml) >"$cache/otelcol/log" 2>&1 \
    || { tail -20 "$cache/otelcol/log" >&2; exit 1; }
  cp "$cache/otelcol/out/otelcol-minikv" "$collector"
fi

scratch=$(mktemp -d "${TMPDIR:-/tmp}/minikv-traces.XXXXXX")
pids=()
trap 'for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null; done; wait; rm -rf "$scratch"' EXIT
port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
sed "s/PORT/$port/" "$here/config.yaml" >"$scratch/config.yaml"
"$collector" --config "file:$scratch/config.yaml" >"$scratch/spans" 2>&1 &
pids+=($!)
for _ in $(seq 100); do
  grep -q "Everything is ready" "$scratch/spans" && break
  sleep 0.1
done

OTEL_BSP_SCHEDULE_DELAY=200 "$bin" server --json --data-dir "$scratch/data" --s3-addr 127.0.0.1:0 --http-addr 127.0.0.1:0 \
  --otlp-endpoint "http://127.0.0.1:$port" >"$scratch/ready" 2>"$scratch/server.log" &
pids+=($!)
for _ in $(seq 300); do
  [ -s "$scratch/ready" ] && break
  sleep 0.1
done
[ -s "$scratch/ready" ] || { cat "$scratch/server.log" >&2; exit 1; }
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
