#!/usr/bin/env bash
# Compares two builds of minikv by instructions per operation. The counts come from callgrind and do not depend on machine load.
#   bench/regress.sh BEFORE [AFTER]     two commits; AFTER defaults to the working tree
#   bench/regress.sh --binaries BEFORE AFTER     two existing binaries (built with --release)
#   bench/regress.sh --recorded BINARY           compare one binary with the counts in bench/instructions.txt, as CI does
#   bench/regress.sh --record BINARY             update those counts; do so in the commit that changes them, so that increases are visible
#   bench/regress.sh --users BINARY              the share of a request spent on authorization and quotas, for root and for users with policies
# Exits with 1 if HEAD, GET 4 KiB, PUT 4 KiB or DELETE takes over REGRESS_LIMIT percent (default: 3) more instructions than before,
# or, with --users, if authorization and quotas take more than 10 percent.
# Counts from a different compiler or C library are printed but not checked. Uses one connection, because several would share batches unpredictably.
# Requires valgrind and curl. Instruction counts are not timings: callgrind lacks AVX-512 and SHA-NI, and counts each iteration of `rep movsb`.
set -euo pipefail
cd "$(dirname "$0")/.."
limit=${REGRESS_LIMIT:-3}
command -v valgrind >/dev/null || { echo "valgrind is not installed: apt-get install valgrind" >&2; exit 2; }
[ $# -ge 1 ] || { sed -n '3,7s/^# *//p' "$0" >&2; exit 2; }
target=${CARGO_TARGET_DIR:-$PWD/target}
work=$(mktemp -d)
server=
trap 'kill -9 $server 2>/dev/null || true; git worktree remove --force "$work/tree" 2>/dev/null || true; rm -rf "$work"' EXIT

build() { # COMMIT-or-empty DESTINATION
  if [ -z "$1" ]; then
    cargo build --release --locked --quiet -p minikv
    cp "$target/release/minikv" "$2"
  else
    git worktree add --quiet --force --detach "$work/tree" "$1"
    (cd "$work/tree" && CARGO_TARGET_DIR="$target" cargo build --release --locked --quiet -p minikv)
    cp "$target/release/minikv" "$2"
    git worktree remove --force "$work/tree"
  fi
}

recorded=bench/instructions.txt
tools="# $(rustc -V), glibc $(ldd --version | awk 'NR == 1 { print $NF }'), $(uname -m) $(grep -m1 '^flags' /proc/cpuinfo | grep -owE 'avx2|bmi2|erms|fsrm' | tr '\n' ' ')"
if [ "$1" = --binaries ]; then
  before=$2 after=$3
elif [ "$1" = --recorded ] || [ "$1" = --record ] || [ "$1" = --users ]; then
  before= after=$2
else
  before=$work/before after=$work/after
  build "$1" "$before"
  build "${2:-}" "$after"
fi
[ -x "$target/release/s3load" ] || cargo build --release --locked --quiet -p s3load
export MINIKV_ROOT_ACCESS_KEY=bench-access-key MINIKV_ROOT_SECRET_KEY=bench-secret-key-for-one-run
access=$MINIKV_ROOT_ACCESS_KEY secret=$MINIKV_ROOT_SECRET_KEY bucket=bench prefix= rounds="1 2 3 4"
load() { "$target/release/s3load" --endpoint http://127.0.0.1:19020 --access "$access" --secret "$secret" --bucket "$bucket" \
  --concurrency 1 --seed 7 --size 4KiB "$@"; }

dir=$work/run
start() { # BINARY
  rm -rf "$dir" && mkdir "$dir"
  dumps=0
  valgrind --tool=callgrind --instr-atstart=no --callgrind-out-file="$dir/out" "$1" server --data-dir "$dir/store" \
    --s3-addr 127.0.0.1:19020 --http-addr 127.0.0.1:19021 --rpc-addr 127.0.0.1:19022 >"$dir/log" 2>&1 &
  server=$!
  for _ in $(seq 400); do curl -sf http://127.0.0.1:19021/readyz >/dev/null && break; sleep 0.3; done
}
stop() { kill $server; wait $server || true; }

one() { # NAME COUNT ARGS...: the minimum of four runs, since background work (timers, which fire more often per run on a slow machine) only adds
  local name=$1 times=$2 least=
  shift 2
  for round in $rounds; do
    dumps=$((dumps + 1))
    callgrind_control -i on $server >/dev/null 2>&1
    load --count "$times" "$@" --prefix "${prefix:-$round/}" >/dev/null
    callgrind_control -i off $server >/dev/null 2>&1
    callgrind_control -d $server >/dev/null 2>&1
    least=$(awk -v times="$times" -v least="$least" '/^(totals|summary):/ { sum = $2 / times } END { printf "%.0f", least == "" || sum < least ? sum : least }' "$dir/out.$dumps")
  done
  echo "$name $least"
}

count() { # BINARY: prints one line per operation, with its instruction count
  start "$1"
  for round in 1 2 3 4; do load --create-bucket --op put --count 300 --prefix "$round/" >/dev/null; done
  one HEAD 300 --op stat --no-preload --objects 300
  one GET 300 --op get --no-preload --objects 300
  one DELETE 300 --op delete --no-preload --objects 300
  one PUT 300 --op put
  stop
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
    key=$(admin access-key create --user "$policy" --json | sed 's/.*"access_key":"\([^"]*\)","secret_key":"\([^"]*\)".*/\1:\2/')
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
    for operation in "HEAD 300 --op stat --no-preload --objects 300" "GET 300 --op get --no-preload --objects 300" "PUT 300 --op put"; do
      [ "$operation" != "PUT 300 --op put" ] || prefix=written/
      # shellcheck disable=SC2086
      one $operation >"$work/one.txt"
      echo "$(cat "$work/one.txt") $(deciding $operation)" >>"$work/$who.txt"
    done
  done
  stop
  paste -d' ' "$work"/{root,readwrite,ten,groups}.txt | awk '
    BEGIN { printf "%-5s %9s   %s\n", "", "request", "spent on authorization and quotas: root, readwrite, ten statements, ten groups" }
    { printf "%-5s %9d   %6d %4.1f %%  %6d %4.1f %%  %6d %4.1f %%  %6d %4.1f %%\n", $1, $2, $3, $3 / $2 * 100, $6, $6 / $2 * 100, $9, $9 / $2 * 100, $12, $12 / $2 * 100
      if ($3 == 0 || $6 > $2 / 10 || $9 > $2 / 10 || $12 > $2 / 10) bad = 1 }
    END { exit bad || NR != 3 }'
  exit
fi

if [ "$1" = --recorded ]; then
  grep -v '^#' $recorded >"$work/before.txt"
  if ! grep -qxF "$tools" $recorded; then
    echo "skipped: $recorded was recorded with a different toolchain, so the limit is not enforced"
    limit=1000
  fi
elif [ "$1" != --record ]; then
  count "$before" >"$work/before.txt"
fi

compare() {
  paste -d' ' "$work/before.txt" "$work/after.txt" | awk -v limit="$limit" '
    BEGIN { printf "%-8s %12s %12s\n", "", "before", "after" }
    { more = ($4 / $2 - 1) * 100; note = ""
      if (more > limit) { note = "  exceeds the limit"; bad = 1 }
      printf "%-8s %12d %12d  %+.1f %%%s\n", $1, $2, $4, more, note }
    END { if (NR != 4) { print "not all operations were counted" > "/dev/stderr"; bad = 1 } exit bad }'
}

count "$after" >"$work/after.txt"
# Noise only increases a count, so measure again before reporting a regression or recording a baseline.
for again in 1 2; do
  [ "$1" != --record ] && compare >/dev/null && break
  count "$after" >"$work/again.txt"
  paste -d' ' "$work/after.txt" "$work/again.txt" | awk '{ print $1, ($4 < $2 ? $4 : $2) }' >"$work/least.txt"
  mv "$work/least.txt" "$work/after.txt"
done
if [ "$1" = --record ]; then
  { echo "$tools"; cat "$work/after.txt"; } >$recorded
  cat $recorded
else
  compare
fi
