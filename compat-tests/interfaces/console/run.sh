#!/usr/bin/env bash
# run.sh BIN [SUITE...]: type-checks and lints the console's scripts, then tests its pages in headless Chromium against dedicated servers.
#
# SCREENSHOTS=DIR saves screenshots of the pages. CHROMIUM overrides the browser found in PATH. Requires slapd.
# CONSOLE_DIR=gateway/console tests the files on disk instead of those in BIN.
# CONSOLE_BROWSER=firefox uses Firefox ESR instead, which only first_tour supports.
# PROFILES=desktop or PROFILES=phone tests one device instead of both.
set -euo pipefail
cd "$(dirname "$0")/../../.."
bin=$(realpath "$1")
shift
here=compat-tests/interfaces/console
require() { command -v "$1" >/dev/null || { apt-get update -q && apt-get install -qqy --no-install-recommends "$1"; } >/dev/null; }
if [ "${CONSOLE_BROWSER:-}" = firefox ]; then
  require firefox-esr
  FIREFOX=$(command -v firefox-esr)
  export FIREFOX
elif [ -z "${CHROMIUM:-}" ]; then
  require chromium
fi
npm ls --silent --prefix $here >/dev/null || npm ci --silent --no-audit --no-fund --prefix $here

$here/node_modules/.bin/tsc --project $here
$here/node_modules/.bin/eslint --config $here/eslint.config.js --max-warnings 0 gateway/console $here/{,harness/}*.js

[ $# -gt 0 ] || set -- first_tour sso objects transfers history settings public_access administration overview
for suite in "$@"; do
  profiles=${PROFILES:-desktop phone}
  # These open their own phone-sized pages.
  case $suite in first_tour | sso | narrow_screens) profiles=desktop ;; esac
  for profile in $profiles; do
    echo "# $suite ($profile)"
    MINIKV=$bin PROFILE=$profile timeout "${TIME_LIMIT:-600}" node "$here/$suite.js"
  done
done
