#!/usr/bin/env bash
# Lists the benchmarks, or runs one: bench/run.sh [NAME [ARGUMENT...]]
# Every other script in this directory is a benchmark, and the first line of its header describes it.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
export PYTHONPATH=$here/../compat-tests${PYTHONPATH:+:$PYTHONPATH} PYTHONDONTWRITEBYTECODE=1

list() {
  local script name
  printf 'Usage: bench/run.sh NAME [--help | ARGUMENT...]\n\n'
  for script in "$here"/*.{py,sh}; do
    name=$(basename "${script%.*}")
    [ "$name" = run ] || printf '  %-13s %s\n' "$name" "$(sed -nE '/^(# |""")/{s///p;q}' "$script")"
  done | sort
}

name=${1:---help}
if [ "$name" = --help ]; then
  list
elif [ -f "$here/$name.py" ]; then
  exec python3 "$here/$name.py" "${@:2}"
elif [ ! -f "$here/$name.sh" ]; then
  { echo "error: there is no benchmark named $name"; list; } >&2
  exit 2
elif [ "${2:-}" = --help ]; then
  sed -nE '1d; /^#/!q; s/^# ?//p' "$here/$name.sh"
else
  exec "$here/$name.sh" "${@:2}"
fi
