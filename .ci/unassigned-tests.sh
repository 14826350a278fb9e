# shellcheck shell=bash
# Finds the ignored Rust tests and the accidents that no step runs. Read by the step of the same name.
#
# It repeats each line of a step that calls one of these functions, which list their tests instead of running them.

list_ignored() { cargo test --workspace --locked --quiet "${@/#--include-ignored/--ignored}" --list --format terse | sed -n 's/: test$//p'; }
unit_tests() { list_ignored --lib -- "$@"; }
process_tests() { list_ignored --test integration -- "$@"; }
simulation_tests() { list_ignored --test simulation -- "$@"; }
accident_tests() { with_clients python -m faults.accidents.run minikv --list "$@"; }

shopt -s inherit_errexit
calls=$(for function in $(compgen -A function step_); do declare -f "$function"; done | grep -E '^ *([A-Z_]+=\S+ )*(unit|process|simulation|accident)_tests\b')
assigned=$(eval "$calls")
all=$(list_ignored --tests -- --ignored && accident_tests --full)
unassigned=$(comm -23 <(sort -u <<<"$all") <(sort -u <<<"$assigned"))
[ -z "$unassigned" ] || { printf 'error: no step runs these tests:\n%s\n' "$unassigned"; exit 1; }
echo "each of the $(wc -l <<<"$all") ignored tests and accidents belongs to a step"
echo "1 passed, 0 failed"
