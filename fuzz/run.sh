#!/usr/bin/env bash
# Fuzzes with coverage guidance, one target per core. See docs/internals/fuzzing.md.
#   fuzz/run.sh [TARGET...]   builds the fuzzer, and runs these targets or all of them
#   fuzz/run.sh --build       only builds it, after installing cargo-fuzz if needed
#   fuzz/run.sh --list        prints the names of the targets
#
# Always true: fuzz/corpus is only read. New inputs, findings and logs go to $CARGO_TARGET_DIR/fuzz.
set -euo pipefail
work=$(realpath -m "${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/minikv-ci/target}/fuzz")
cd "$(dirname "$0")/.."

seconds=${MINIKV_FUZZ_SECONDS:-300}
# The parsers are safe Rust, and a sanitizer slows down both the build and the run.
sanitizer=${MINIKV_FUZZ_SANITIZER:-none}

list() { basename --multiple fuzz/corpus/*/; }

# Sets $fuzzer.
build() {
  local host
  cargo fuzz --version >/dev/null 2>&1 || env -u CARGO_TARGET_DIR cargo install --locked --quiet cargo-fuzz --version 0.13.2
  host=$(rustc --print host-tuple)
  # cargo-fuzz has no --locked, and would change the lock file.
  cargo fetch --locked --quiet --manifest-path fuzz/Cargo.toml --target "$host" ||
    { echo "error: cannot fetch the dependencies; if fuzz/Cargo.lock is out of date, run the command in fuzz/Cargo.toml" >&2; return 1; }
  # With `cfg(fuzzing)`, some dependencies skip checks or need more crates. Sanitizers need RUSTC_BOOTSTRAP.
  RUSTC_BOOTSTRAP=1 CARGO_TERM_QUIET=true cargo fuzz build --dev --no-cfg-fuzzing --sanitizer "$sanitizer" --target "$host" --target-dir "$work/build-$sanitizer"
  fuzzer=$work/build-$sanitizer/$host/debug/fuzzer
}

# Prints the result, and creates $passed/TARGET if the target has passed.
run_target() { # TARGET
  local log=$work/logs/$1.log status=0 process spent executions coverage report
  mkdir -p "$work/corpus/$1" "$work/findings" "$work/logs"
  # libFuzzer writes to the first corpus. The timeout is in real time, so it allows for a busy machine.
  MINIKV_FUZZ_TARGET=$1 "$fuzzer" -timeout=120 -rss_limit_mb=2048 -print_final_stats=1 \
    -artifact_prefix="$work/findings/$1-" "$work/corpus/$1" "fuzz/corpus/$1" >"$log" 2>&1 &
  process=$!
  # Its own limit is in real time too, of which a background job may get very little. On SIGUSR1, it reports and exits with 0.
  while spent=$(ps -o cputimes= -p $process); do
    [ "$spent" -lt "$seconds" ] || { kill -USR1 $process; break; }
    sleep 1
  done
  wait $process || status=$?
  executions=$(sed -n 's/^stat::number_of_executed_units: *//p' "$log")
  coverage=$(sed -n 's/^#[0-9].* cov: \([0-9]*\) .*/\1/p' "$log" | tail -n 1)
  report=$(printf '%-20s %10s executions %7s edges' "$1" "${executions:-0}" "${coverage:-0}")
  if [ $status = 0 ] && [ "${executions:-0}" -gt 0 ]; then
    touch "$passed/$1"
    echo "$report  ok"
  else
    # One write, so that the reports of concurrent targets do not mix.
    printf '%s  FAILED\n%s\n' "$report" "$(
      grep -a -m 1 -A 1 -E 'panicked at|memory allocation of|ERROR: ' "$log" | cut -c 1-300 | sed 's/^/  /' || true
      sed -n 's/.*Test unit written to /  finding: /p' "$log"
      echo "  log: $log"
    )"
  fi
}

case "$*" in
  --list) list; exit ;;
  --build) build; exit ;;
  "") mapfile -t targets < <(list) ;;
  *) mapfile -t targets < <(printf '%s\n' "$@" | sort -u) ;;
esac
for target in "${targets[@]}"; do
  grep -qxF -- "$target" <<<"$(list)" || { echo "error: no target is named $target"; sed -n '3,5s/^# *//p' fuzz/run.sh; exit 2; } >&2
done
[[ $seconds =~ ^[1-9][0-9]*$ ]] || { echo "error: MINIKV_FUZZ_SECONDS must be a positive number" >&2; exit 2; }

build
passed=$(mktemp -d)
trap 'rm -r "$passed"' EXIT
running=0
for target in "${targets[@]}"; do
  # A target whose job fails has no file in $passed.
  if [ $running -lt "$(nproc)" ]; then running=$((running + 1)); else wait -n || true; fi
  run_target "$target" &
done
wait
count=$(find "$passed" -type f | wc -l)
echo "$count passed, $((${#targets[@]} - count)) failed"
[ "$count" = ${#targets[@]} ]
