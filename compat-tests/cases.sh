#!/usr/bin/env bash
# cases.sh BIN: runs the cases of applications. Fails when one fails that is not in `open`, or when one there works by now.
set -euo pipefail
cd "$(dirname "$0")"

# Known failures, all in habits.py.
open="a_batch_is_unpacked_or_refused
a_bucket_of_ones_own_tenant_is_ones_own
a_condition_on_the_copy_source_has_no_leading_slash
a_copy_is_told_as_a_copy
a_file_name_in_latin_1_is_kept
a_limit_on_retention_binds_the_call_that_sets_it
a_users_policy_may_name_kms
a_write_once_policy_lets_an_upload_begin
an_event_says_who_it_was
null_keys_are_made_by_the_server
prefixes_without_versions_are_kept_or_refused
text_where_an_element_belongs_deletes_nothing
the_put_after_an_empty_one_is_answered"

said=$(cases/run.sh "$1" 2>&1) || true
# Each of the two files ends with a summary if all its cases ran.
[ "$(grep -cE '^[0-9]+ passed, [0-9]+ failed$' <<<"$said")" = 2 ] || { echo "$said" >&2; exit 1; }
grep -E '^(ok|FAIL) ' <<<"$said"
failed=$(sed -n 's/^FAIL  *\([a-z0-9_]*\):.*/\1/p' <<<"$said" | LC_ALL=C sort)
if ! diff <(echo "$open") <(echo "$failed") >&2; then
  echo "These cases (<) are listed as open in $0 and work, or (>) fail and are not listed." >&2
  exit 1
fi
echo "open: $(wc -w <<<"$open") cases, listed in $0"
echo "$(grep -c '^ok ' <<<"$said") passed, 0 failed"
