#!/usr/bin/env bash
# Compares two builds of minikv by instructions per operation. The counts come from callgrind and do not depend on machine load.
#   bench/regress.sh BEFORE [AFTER]     two commits; AFTER defaults to the working tree
#   bench/regress.sh --binaries BEFORE AFTER     two existing binaries (built with --release)
#   bench/regress.sh --recorded BINARY           compare one binary with the counts in bench/instructions.txt, as CI does
#   bench/regress.sh --record BINARY             update those counts; do so in the commit that changes them, so that increases are visible
#   bench/regress.sh --users BINARY              the share of a request spent on authorization and quotas, for root and for users with policies
# With REGRESS_TENANTS=N, the first two forms measure the requests of a tenant's user instead of root's, in a store with N tenants.
# Exits with 1 if an operation takes over REGRESS_LIMIT percent (default: 3) more instructions than before,
# or, with --users, if authorization and quotas take more than 10 percent.
# So that the counts do not depend on the host, the server has one core, one connection and its data in memory, and valgrind presents its own CPU.
# If they still differ from the recorded ones by more than the limit, or the toolchain differs, --recorded builds the commit that recorded
# them and compares with that, unless its sources are the same.
# Requires valgrind, curl and Python. Instruction counts are not timings: callgrind lacks AVX-512 and SHA-NI, and counts each iteration of `rep movsb`.
set -euo pipefail
MINIKV_BENCH_DIR=/dev/shm
# shellcheck source=bench/shared/shell.sh
source "$(dirname "$0")/shared/shell.sh"
limit=${REGRESS_LIMIT:-3}
command -v valgrind >/dev/null || { echo "valgrind is not installed: apt-get install valgrind" >&2; exit 2; }
[ $# -ge 1 ] || { sed -n '3,8s/^# *//p' bench/regress.sh >&2; exit 2; }
work=$(mktemp -d)
trap 'clean_up; rm -rf "$work"' EXIT

build() { # COMMIT-or-empty DESTINATION
  if [ -z "$1" ]; then
    cargo build --release --locked --quiet -p minikv
    cp "$target/release/minikv" "$2"
  else
    local commit kept
    commit=$(git rev-parse --verify "$1^{commit}")
    kept=$target/regress/minikv-$commit-$(md5sum <<<"$tools" | cut -c1-8)
    if [ ! -x "$kept" ]; then
      # A separate target directory and fresh timestamps, so that cargo never mistakes one commit's crates for another's.
      mkdir "$work/$commit"
      git archive "$commit" | tar -x --touch -C "$work/$commit"
      (cd "$work/$commit" && cargo build --release --locked --quiet -p minikv --target-dir "$target/regress")
      mv "$target/regress/release/minikv" "$kept"
    fi
    cp "$kept" "$2"
  fi
}

recorded=bench/instructions.txt
tools="# $(rustc -V), glibc $(ldd --version | awk 'NR == 1 { print $NF }'), $(uname -m)"
if [ "$1" = --binaries ]; then
  before=$2 after=$3
elif [ "$1" = --recorded ] || [ "$1" = --record ] || [ "$1" = --users ]; then
  before='' after=$2
else
  before=$work/before after=$work/after
  build "$1" "$before"
  build "${2:-}" "$after"
fi
[ -x "$target/release/s3load" ] || cargo build --release --locked --quiet -p s3load
access=$MINIKV_ROOT_ACCESS_KEY secret=$MINIKV_ROOT_SECRET_KEY bucket=bench prefix='' rounds="1 2 3 4"
load() { "$target/release/s3load" --endpoint "http://$s3" --access "$access" --secret "$secret" --bucket "$bucket" \
  --concurrency 1 --seed 7 --size 4KiB "$@"; }

keys() { # CURL-ARGUMENT...: one request for each of 300 keys, on one connection
  curl -sSf --fail-early -u "$access:$secret" "$@" "http://$http/kv/v1/$bucket/keys-$round/[100-399]"
}
repeated() { # PATH CURL-ARGUMENT...
  seq "$times" | sed "s|.*|url = http://$http/kv/v1/$1|" | curl -sSf --fail-early -u "$access:$secret" "${@:2}" --config -
}
key_pair() { sed 's/.*"access_key":"\([^"]*\)".*"secret_key":"\([^"]*\)".*/\1:\2/'; }
s3() { load --count "$times" "$@" --prefix "${prefix:-$round/}"; }

core=$(awk '/^Cpus_allowed_list/ { print $2 + 0 }' /proc/self/status)
wrapper=(taskset -c "$core" valgrind --tool=callgrind --instr-atstart=no --callgrind-out-file="$dir/out")
start() { # BINARY
  rm -rf "${dir:?}"/*
  bin=$1 dumps=0
  MINIKV_STORE_SEGMENT_MIB=8 start_server
}

one() { # NAME COUNT COMMAND...: the minimum of four runs, since background work (timers, which fire more often per run on a slow machine) only adds
  local name=$1 times=$2 least=
  shift 2
  for round in $rounds; do
    dumps=$((dumps + 1))
    callgrind_control -i on $server >/dev/null 2>&1
    "$@" >/dev/null
    callgrind_control -i off $server >/dev/null 2>&1
    callgrind_control -d $server >/dev/null 2>&1
    least=$(awk -v times="$times" -v least="$least" '/^(totals|summary):/ { sum = $2 / times } END { printf "%.0f", least == "" || sum < least ? sum : least }' "$dir/out.$dumps")
  done
  echo "$name $least"
}

# Creates the tenants, and selects the key of a user in the last one. Under valgrind, this would take minutes.
create_tenants() { # BINARY
  local last=tenant-$REGRESS_TENANTS first number wrapper=()
  start "$1"
  for first in $(seq 1 500 "$REGRESS_TENANTS"); do
    for number in $(seq "$first" $((first + 499 < REGRESS_TENANTS ? first + 499 : REGRESS_TENANTS))); do
      printf '[[tenants]]\nname = "tenant-%s"\n' "$number"
    done >"$work/tenants.toml"
    "$1" apply "$work/tenants.toml" --data-dir "$dir/store" >/dev/null
  done
  "$1" user create app --tenant "$last" --policy readwrite --data-dir "$dir/store" >/dev/null
  IFS=: read -r access secret < <("$1" access-key create --user app --tenant "$last" --json --data-dir "$dir/store" | key_pair)
  stop_server
}

count() { # BINARY: prints one line per operation, with its instruction count
  if [ -z "${REGRESS_TENANTS:-}" ]; then
    start "$1"
  else
    create_tenants "$1"
    MINIKV_STORE_SEGMENT_MIB=8 resume_server
  fi
  for round in 1 2 3 4; do load --create-bucket --op put --count 300 --prefix "$round/" >/dev/null; done
  one HEAD 300 s3 --op stat --no-preload --objects 300
  one GET 300 s3 --op get --no-preload --objects 300
  one LIST 10 s3 --op list --no-preload --objects 300
  one DELETE 300 s3 --op delete --no-preload --objects 300
  one PUT 300 s3 --op put
  one KEY-PUT 300 keys -X PUT -d value
  one KEY-GET 300 keys
  one GET-8 100 repeated _get -d "{\"keys\": [$(seq -s, -f "\"$bucket/keys-1/%g\"" 100 107)]}"
  one RANGE-10 100 repeated "$bucket?prefix=keys-1/10"
  stop_server
}

if [ "$1" = --users ]; then
  admin() { "$after" "$@" --data-dir "$dir/store"; }
  start "$after"
  # The statement that allows the request is the last of ten, and has a condition.
  statements=$(for team in 1 2 3 4 5 6 7; do echo "{\"Effect\":\"Allow\",\"Action\":[\"s3:GetObject\",\"s3:PutObject\"],\"Resource\":\"arn:aws:s3:::team-$team/*\"},"; done)
  cat >"$work/ten.json" <<JSON
{"Version": "2012-10-17", "Statement": [$statements
  {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "*", "Condition": {"StringLike": {"s3:prefix": "home/\${aws:username}/*"}}},
  {"Effect": "Deny", "Action": "s3:DeleteBucket*", "Resource": "*"},
  {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": "arn:aws:s3:::bench*/*", "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}}]}
JSON
  admin policy put ten "$work/ten.json" >/dev/null
  callers="root:$access:$secret:bench"
  for policy in readwrite ten; do admin user create "$policy" --policy "$policy" >/dev/null; done
  # Each group has its own policy, and the last one allows the request.
  admin user create groups >/dev/null
  for team in team-{1..9} bench-groups; do
    echo "{\"Statement\": {\"Effect\": \"Allow\", \"Action\": \"s3:*\", \"Resource\": \"arn:aws:s3:::$team/*\"}}" | admin policy put "$team" - >/dev/null
    admin group create "$team" --policy "$team" >/dev/null
    admin group add "$team" groups >/dev/null
  done
  for policy in readwrite ten groups; do
    key=$(admin access-key create --user "$policy" --json | key_pair)
    callers="$callers $policy:$key:bench-$policy"
  done
  for caller in $callers; do
    bucket=${caller##*:}
    load --create-bucket --op put --count 300 --prefix read/ >/dev/null
    [ "$bucket" = bench ] || admin quota set --bucket "$bucket" --bytes 1TiB >/dev/null
  done
  # The instructions spent on the bucket lookup, authorization and the quota check. Unlike the request total, this count never varies.
  deciding() { # OPERATION COUNT
    callgrind_annotate --inclusive=yes --threshold=100 "$dir/out.$dumps" 2>/dev/null | awk -v times="$2" '
      { gsub(",", "", $1); cost = $1 + 0 }
      /ops::head_object::permit::\{\{closure\}\}|ops::authorize::open::\{\{closure\}\}/ { if (cost > authorize) authorize = cost }
      /kv::quota::.*\{\{closure\}\}/ { if (cost > quota) quota = cost }
      END { printf "%.0f\n", (authorize + quota) / times }'
  }
  rounds=1
  for caller in $callers; do
    IFS=: read -r who access secret bucket <<<"$caller"
    prefix=read/
    for operation in "HEAD 300 s3 --op stat --no-preload --objects 300" "GET 300 s3 --op get --no-preload --objects 300" "PUT 300 s3 --op put"; do
      [ "$operation" != "PUT 300 s3 --op put" ] || prefix=written/
      # shellcheck disable=SC2086
      one $operation >"$work/one.txt"
      echo "$(cat "$work/one.txt") $(deciding $operation)" >>"$work/$who.txt"
    done
  done
  stop_server
  paste -d' ' "$work"/{root,readwrite,ten,groups}.txt | awk '
    BEGIN { printf "%-5s %9s   %s\n", "", "request", "spent on authorization and quotas: root, readwrite, ten statements, ten groups" }
    { printf "%-5s %9d   %6d %4.1f %%  %6d %4.1f %%  %6d %4.1f %%  %6d %4.1f %%\n", $1, $2, $3, $3 / $2 * 100, $6, $6 / $2 * 100, $9, $9 / $2 * 100, $12, $12 / $2 * 100
      if ($3 == 0 || $6 > $2 / 10 || $9 > $2 / 10 || $12 > $2 / 10) bad = 1 }
    END { exit bad || NR != 3 }'
  exit
fi

compare() { # [either-way]: whether a decrease counts too
  paste -d' ' "$work/before.txt" "$work/after.txt" | awk -v limit="$limit" -v either_way="${1:-}" '
    BEGIN { printf "%-8s %12s %12s\n", "", "before", "after" }
    $1 != $3 || $2 <= 0 || $4 <= 0 { print "an operation was not counted: " $0; bad = 1; next }
    { more = ($4 / $2 - 1) * 100; note = ""
      if (more > limit || either_way && -more > limit) { note = "  exceeds the limit"; bad = 1 }
      printf "%-8s %12d %12d  %+.1f %%%s\n", $1, $2, $4, more, note }
    END { exit bad || NR == 0 }'
}

# Noise only increases a count, so measure again before reporting a regression or recording a baseline.
count_again() {
  count "$after" >"$work/again.txt"
  paste -d' ' "$work/after.txt" "$work/again.txt" | awk '{ print $1, ($4 < $2 ? $4 : $2) }' >"$work/least.txt"
  mv "$work/least.txt" "$work/after.txt"
}

count "$after" >"$work/after.txt"
if [ "$1" = --record ]; then
  count_again
  { echo "$tools"; cat "$work/after.txt"; } | tee $recorded
  exit
fi

if [ "$1" = --recorded ]; then
  if grep -qxF "$tools" $recorded; then
    grep -v '^#' $recorded >"$work/before.txt"
    compare >/dev/null || count_again
    if compare either-way; then exit; fi
  fi
  base=$(git log -1 --format=%H -- $recorded)
  # The first commit of a shallow clone appears to have added every file.
  git rev-parse --quiet --verify "$base^" >/dev/null ||
    { echo "error: cannot find the commit that recorded $recorded; run git fetch --unshallow" >&2; exit 1; }
  if git diff --quiet "$base" -- '*.rs' '*Cargo.*' .cargo; then
    echo "the sources have not changed since $base recorded the counts, so the difference comes from this machine"
    exit
  fi
  echo "the counts or the toolchain differ from $recorded; comparing with a build of $base"
  before=$work/before
  build "$base" "$before"
fi

count "$before" >"$work/before.txt"
for _ in 1 2; do compare >/dev/null || count_again; done
compare
