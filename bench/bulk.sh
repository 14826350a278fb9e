#!/usr/bin/env bash
# Compares the CPU time of two binaries for a restart, a backup, a restore, an import and packing.
#   bench/run.sh bulk BEFORE AFTER [ROUNDS]     default: 5 rounds
# The store has 20,000 objects of 1 KiB and 1,000 of 256 KiB. Each figure adds the command's time to the server's, and is the mean of the rounds.
# Both binaries run at the same time, so that a change in the machine's speed affects them equally.
set -euo pipefail
before=$(realpath "$1") after=$(realpath "$2") rounds=${3:-5}
MINIKV_BINARY=$after
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
take_ports 12
export MINIKV_FROM_ACCESS_KEY=$MINIKV_ROOT_ACCESS_KEY MINIKV_FROM_SECRET_KEY=$MINIKV_ROOT_SECRET_KEY

fill() {
  s3load --bucket bench --create-bucket --op put --size 1KiB --concurrency 64 --count 20000 --prefix small/
  s3load --bucket bench --op put --size 256KiB --concurrency 8 --count 1000 --prefix large/
} >/dev/null

record() { echo "$2" >>"$dir/$1.ms"; } # NAME MILLISECONDS
measure() { # NAME ARGUMENT...
  local TIMEFORMAT='%3U %3S' began spent
  began=$(ticks)
  { time "$bin" "${@:2}" >"$dir/output" 2>&1; } 2>"$dir/time" || { cat "$dir/output" >&2; exit 1; }
  spent=$(awk '{ printf "%.0f", ($1 + $2) * 1000 }' "$dir/time")
  record "$1" $((spent + ($(ticks) - began) * 10))
}

one_round() { # BINARY SIDE FIRST-PORT: call it in a subshell
  bin=$1 dir=$dir/$2
  use_port "$3"
  rm -rf "$dir"/{backup,restored,imported,drives}
  start_server
  fill
  kill_server
  resume_server
  record restart $(($(ticks) * 10))
  measure backup backup "$dir/backup" --data-dir "$dir/store"
  measure restore restore "$dir/backup" --data-dir "$dir/restored"
  local source=$server from=http://$s3
  use_port $((port + 3))
  start_minikv "$dir/log" --quiet --data-dir "$dir/imported"
  measure import import --from "$from" --data-dir "$dir/imported"
  kill_server
  kill_server "$source"
  use_port $((port - 3))
  mkdir -p "$dir"/drives/{1..6}
  start_server --drives "$dir/drives/{1...6}"
  fill
  "$bin" drive flush --data-dir "$dir/store" >/dev/null
  # Packing begins during the upload, so this includes both.
  record packing $(($(ticks) * 10))
  kill_server
}

mkdir "$dir"/{before,after}
for _ in $(seq "$rounds"); do
  one_round "$before" before "$port" &
  first=$!
  one_round "$after" after $((port + 6)) &
  wait $!
  wait $first
done
mean() { awk '{ sum += $1 } END { print sum / NR }' "$dir/$1.ms"; }
for name in restart backup restore import packing; do
  awk -v name=$name -v before="$(mean "before/$name")" -v after="$(mean "after/$name")" \
    'BEGIN { printf "%-8s %6d ms before, %6d ms after: %.2f times\n", name, before, after, after / before }'
done
