#!/usr/bin/env bash
# console.sh BIN: type-checks and lints the console's scripts, then tests its pages in headless Chromium against a dedicated server.
#
# SCREENSHOTS=DIR saves screenshots of the pages. CHROMIUM overrides the browser found in PATH. Requires slapd.
set -euo pipefail
cd "$(dirname "$0")/.."
bin=$(realpath "$1")
here=compat-tests/console
command -v chromium >/dev/null || [ -n "${CHROMIUM:-}" ] || { apt-get update -q && apt-get install -qqy --no-install-recommends chromium; } >/dev/null
[ -d $here/node_modules/oidc-provider ] || npm ci --silent --no-audit --no-fund --prefix $here

$here/node_modules/.bin/tsc --project $here
$here/node_modules/.bin/eslint --config $here/eslint.config.js --max-warnings 0 gateway/console $here/*.js

scratch=$(mktemp -d "${TMPDIR:-/tmp}/minikv-console.XXXXXX")
server=""
trap '[ -z "$server" ] || kill "$server" 2>/dev/null; wait; rm -rf "$scratch"' EXIT
"$bin" server --json --data-dir "$scratch/data" --s3-addr 127.0.0.1:0 --http-addr 127.0.0.1:0 >"$scratch/ready" 2>"$scratch/server.log" &
server=$!
for _ in $(seq 300); do
  [ -s "$scratch/ready" ] && break
  sleep 0.1
done
[ -s "$scratch/ready" ] || { cat "$scratch/server.log" >&2; exit 1; }
"$bin" credentials show --json --data-dir "$scratch/data" >"$scratch/keys"
SCRATCH=$scratch timeout "${TIME_LIMIT:-240}" node $here/walk.js
SCRATCH=$scratch MINIKV=$bin timeout "${TIME_LIMIT:-240}" node $here/sso.js
