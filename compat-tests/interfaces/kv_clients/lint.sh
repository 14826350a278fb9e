#!/usr/bin/env bash
# lint.sh [MYPY-CACHE]: type-checks and lints the clients, their examples and their tests. Requires ruff, mypy and npm.
#
# Also regenerates clients/typescript/dist, and fails if that changes it. It is committed so that installing the package runs no script.
set -euo pipefail
cd "$(dirname "$0")/../../.."
here=compat-tests/interfaces/kv_clients

ruff check --no-cache --quiet clients/python $here
PYTHONPATH='' MYPYPATH=compat-tests mypy --cache-dir "${1:-/dev/null}" --strict clients/python/{minikv_client,examples} $here

npm ci --silent --no-audit --no-fund --prefix $here
$here/node_modules/typescript-7/bin/tsc --project $here
$here/node_modules/.bin/eslint --config $here/eslint.config.js --max-warnings 0 clients/typescript/{src,examples} $here/driver.ts

before=$(find clients/typescript/dist -type f -exec sha256sum {} + | sort)
rm -r clients/typescript/dist
$here/node_modules/typescript-7/bin/tsc --project $here/tsconfig.dist.json
[ "$before" = "$(find clients/typescript/dist -type f -exec sha256sum {} + | sort)" ] ||
  { echo "error: clients/typescript/dist was out of date; commit its new contents" >&2; exit 1; }
