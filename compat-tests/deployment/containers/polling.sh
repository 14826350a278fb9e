# shellcheck shell=bash
# Polling for the tests of containers and of the Helm chart.

# Retries a command until it succeeds. After SOON_SECONDS, prints its last error and fails.
soon() {
  local deadline=$((SECONDS + ${SOON_SECONDS:-60}))
  until "$@" 2>soon.log; do
    [ "$SECONDS" -lt "$deadline" ] || { cat soon.log >&2; return 1; }
    sleep "${SOON_INTERVAL:-0.1}"
  done
}
