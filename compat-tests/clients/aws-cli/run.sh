#!/usr/bin/env bash
# AWS CLI: typical commands, with default settings and default checksums.
set -u
. "$(dirname "$0")/../check.sh"
command -v aws >/dev/null || exit 77
aws --version
s3="aws s3 --only-show-errors"
api="aws s3api"

check "make bucket" aws s3 mb "s3://$BUCKET"
check "creating an already owned bucket succeeds" $api create-bucket --bucket "$BUCKET"
check "bucket location" $api get-bucket-location --bucket "$BUCKET"
for f in empty five inline-64k over-64k 5MiB 100MiB; do
  check "cp up $f" $s3 cp "$DATA/$f" "s3://$BUCKET/files/$f"
  check "cp down $f" $s3 cp "s3://$BUCKET/files/$f" "$WORK/$f"
  check "same bytes $f" same "$DATA/$f" "$WORK/$f"
done
check "cp from stdin" bash -c "head -c 9000000 '$DATA/100MiB' | $s3 cp - s3://$BUCKET/stdin"
check "cp to stdout" bash -c "$s3 cp s3://$BUCKET/stdin - | cmp - <(head -c 9000000 '$DATA/100MiB')"
check "sync up 200 awkward names" $s3 sync "$DATA/tree" "s3://$BUCKET/tree"
check "sync down" $s3 sync "s3://$BUCKET/tree" "$WORK/tree"
check "same tree" same_tree "$DATA/tree" "$WORK/tree"
check "sync again copies nothing" bash -c "[ -z \"\$(aws s3 sync '$DATA/tree' s3://$BUCKET/tree)\" ]"
check "ls shows prefixes" bash -c "aws s3 ls s3://$BUCKET/ | grep -q 'PRE tree/'"
check "ls --recursive counts 200" bash -c "[ \$(aws s3 ls --recursive s3://$BUCKET/tree/ | wc -l) -eq 200 ]"
check "metadata is returned" bash -c "$api put-object --bucket $BUCKET --key meta --body '$DATA/five' --metadata colour=blue --content-type text/x-test --cache-control no-cache >/dev/null && $api head-object --bucket $BUCKET --key meta | tr -d ' \n' | grep '\"CacheControl\":\"no-cache\".*\"ContentType\":\"text/x-test\".*\"[cC]olour\":\"blue\"'"
check "checksum is returned" bash -c "$api put-object --bucket $BUCKET --key sum --body '$DATA/five' --checksum-algorithm SHA256 >/dev/null && $api head-object --bucket $BUCKET --key sum --checksum-mode ENABLED | grep ChecksumSHA256"
check "range" bash -c "$api get-object --bucket $BUCKET --key files/5MiB --range bytes=100-199 '$WORK/range' >/dev/null && cmp '$WORK/range' <(tail -c +101 '$DATA/5MiB' | head -c 100)"
check "server-side copy" bash -c "$s3 cp s3://$BUCKET/files/5MiB s3://$BUCKET/copied && $s3 cp s3://$BUCKET/copied '$WORK/copied' && cmp '$WORK/copied' '$DATA/5MiB'"
check "server-side copy in parts" bash -c "$s3 cp s3://$BUCKET/files/100MiB s3://$BUCKET/copied100 && $s3 cp s3://$BUCKET/copied100 '$WORK/copied100' && cmp '$WORK/copied100' '$DATA/100MiB'"
if [ -z "${OLD_AWS:-}" ]; then
  # For us-east-1 the CLI presigns with Signature Version 2 by default; `minikv client-config aws` overrides that.
  check "presigned GET with Signature Version 2" bash -c "curl -sf \"\$(aws s3 presign s3://$BUCKET/files/five)\" | cmp - '$DATA/five'"
  printf '[default]\ns3 =\n  signature_version = s3v4\n' >"$WORK/presign-config"
  export AWS_CONFIG_FILE="$WORK/presign-config"
  check "if-none-match rejects the second writer" refused "PreconditionFailed" $api put-object --bucket "$BUCKET" --key files/five --body "$DATA/five" --if-none-match '*'
fi
check "presigned GET" bash -c "curl -sf \"\$(aws s3 presign s3://$BUCKET/files/five)\" | cmp - '$DATA/five'"
check "missing key" refused "NoSuchKey" $api get-object --bucket "$BUCKET" --key no/such "$WORK/none"
check "missing bucket" refused "NoSuchBucket" $api list-objects-v2 --bucket no-such-bucket-here
check "non-empty bucket stays" refused "BucketNotEmpty" aws s3 rb "s3://$BUCKET"
check "rm --recursive" $s3 rm --recursive "s3://$BUCKET/"
check "remove bucket" aws s3 rb "s3://$BUCKET"
