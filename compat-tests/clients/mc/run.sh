#!/usr/bin/env bash
# The MinIO client, for users who are migrating from MinIO.
set -u
. "$(dirname "$0")/../check.sh"
command -v mc >/dev/null && mc --version 2>/dev/null | grep -qi minio || mc --version 2>&1 | grep -q "^mc version" || exit 77
mc --version | head -n 1
export MC_CONFIG_DIR="$WORK/mc"
if [ "$SCHEME" = https ]; then mkdir -p "$MC_CONFIG_DIR/certs/CAs" && cp "$CA" "$MC_CONFIG_DIR/certs/CAs/minikv.pem"; fi
mc="mc --quiet --no-color"

check "alias set" $mc alias set m "$ENDPOINT" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
check "mb" $mc mb "m/$BUCKET"
for f in empty five inline-64k over-64k 5MiB 100MiB; do
  check "cp up $f" $mc cp "$DATA/$f" "m/$BUCKET/files/$f"
  check "cp down $f" $mc cp "m/$BUCKET/files/$f" "$WORK/$f"
  check "same bytes $f" same "$DATA/$f" "$WORK/$f"
done
check "mirror up 200 awkward names" $mc mirror "$DATA/tree" "m/$BUCKET/tree"
check "mirror down" $mc mirror "m/$BUCKET/tree" "$WORK/tree"
check "same tree" same_tree "$DATA/tree" "$WORK/tree"
check "ls" bash -c "$mc ls m/$BUCKET/ | grep -q tree/"
check "find counts 200" bash -c "[ \$($mc find m/$BUCKET/tree | grep -c bin) -eq 200 ]"
check "stat shows the metadata" bash -c "$mc cp --attr 'colour=blue' '$DATA/five' m/$BUCKET/meta && $mc stat m/$BUCKET/meta | grep -i colour"
check "find by metadata" bash -c "$mc find m/$BUCKET --metadata colour=blue | grep -x m/$BUCKET/meta"
check "find by tag" bash -c "$mc tag set m/$BUCKET/meta kind=test && $mc find m/$BUCKET --tags kind=test | grep -x m/$BUCKET/meta"
check "mirror --preserve can be repeated" bash -c "for _ in 1 2; do $mc mirror --preserve '$DATA/tree' m/$BUCKET/preserved || exit; done"
check "rm --purge is rejected" bash -c "$mc rm --force --purge m/$BUCKET/meta 2>&1 | grep x-minio-force-delete"
check "cat" bash -c "$mc cat m/$BUCKET/files/5MiB | cmp - '$DATA/5MiB'"
check "pipe" bash -c "$mc pipe m/$BUCKET/piped <'$DATA/5MiB' && $mc cat m/$BUCKET/piped | cmp - '$DATA/5MiB'"
check "share download (presigned GET)" bash -c "curl -sf \"\$($mc share download --json m/$BUCKET/files/five | sed -n 's/.*\"share\":\"\([^\"]*\)\".*/\1/p' | sed 's/\\\\u0026/\&/g')\" | cmp - '$DATA/five'"
check "diff finds no difference" bash -c "[ -z \"\$($mc diff '$DATA/tree' m/$BUCKET/tree)\" ]"
watched() { # mc does not report when it has started listening
  $mc watch --json "m/$BUCKET/watched" >"$WORK/watched" 2>&1 &
  local pid=$! found=1
  for _ in $(seq 50); do
    $mc cp "$DATA/five" "m/$BUCKET/watched/five" && sleep 0.2
    if grep -q 'watched/five.*s3:ObjectCreated:Put' "$WORK/watched"; then found=0; break; fi
  done
  kill "$pid"
  cat "$WORK/watched"
  return $found
}
check "watch" watched
check "ilm rule add" bash -c "$mc ilm rule add --prefix old/ --expire-days 30 m/$BUCKET && $mc ilm rule add --noncurrent-expire-days 7 --noncurrent-expire-newer 2 --tags 'a=b' m/$BUCKET"
check "ilm rule ls" bash -c "[ \$($mc ilm rule ls --json m/$BUCKET | grep -o '\"Status\": *\"Enabled\"' | wc -l) -eq 2 ]"
check "ilm rule export and import" bash -c "$mc ilm rule export m/$BUCKET >'$WORK/ilm.json' && $mc ilm rule import m/$BUCKET <'$WORK/ilm.json'"
check "ilm rule rm" $mc ilm rule rm --all --force "m/$BUCKET"
check "rm" $mc rm "m/$BUCKET/piped"
check "rb --force" $mc rb --force "m/$BUCKET"

locked="m/$BUCKET-locked"
check "mb --with-lock" $mc mb --with-lock "$locked"
check "retention set --default" $mc retention set --default governance 30d "$locked"
check "retention info --default" bash -c "$mc retention info --default $locked | grep -i governance | grep -qi 30DAYS"
check "cp into a locked bucket" $mc cp "$DATA/five" "$locked/five"
check "retention info" bash -c "$mc retention info $locked/five | grep -qi governance"
check "rm hides the object without deleting a version" bash -c "$mc rm $locked/five && [ \$($mc ls --versions $locked | grep -c five) -eq 2 ]"
check "undo restores the object" bash -c "$mc undo --force $locked/five && $mc cat $locked/five | cmp - '$DATA/five'"
check "rm --versions is refused" refused "protected by object lock" $mc rm --versions --force "$locked/five"
check "retention set compliance is refused" refused "protected by object lock" $mc retention set compliance 40d "$locked/five"
check "retention set longer" $mc retention set governance 40d "$locked/five"
check "retention clear --bypass is not needed for the default" $mc retention clear --default "$locked"
check "legalhold set" $mc legalhold set "$locked/five"
check "legalhold info" bash -c "$mc legalhold info $locked/five | grep -q ON"
check "rm --bypass does not lift a legal hold" refused "protected by object lock" $mc rm --versions --force --bypass "$locked/five"
check "legalhold clear" $mc legalhold clear "$locked/five"
check "rm --bypass lifts governance" $mc rm --versions --force --bypass "$locked/five"
check "cp --retention-mode" $mc cp --retention-mode governance --retention-duration 1d --legal-hold on "$DATA/over-64k" "$locked/kept"
check "stat shows the lock" bash -c "$mc stat $locked/kept | grep -qi governance"
check "legalhold clear again" $mc legalhold clear "$locked/kept"
check "retention clear" $mc retention clear "$locked/kept"
check "rb --force of a bucket with no locked objects" $mc rb --force "$locked"

# The operator defines a webhook, and users choose which events it receives.
python3 "$(dirname "$0")/receiver.py" "$WORK/port" >"$WORK/events" &
hook=$!
until [ -s "$WORK/port" ]; do sleep 0.1; done
events="m/$BUCKET-events" arn="arn:minio:sqs::$CLIENT-$SCHEME:webhook"
target() { "$MINIKV_BIN" target "$1" "$CLIENT-$SCHEME" "${@:2}" --data-dir "$STORE"; }
heard() { for _ in $(seq 100); do grep -q "$1" "$WORK/events" && return; sleep 0.1; done; cat "$WORK/events"; return 1; }
check "target add" target add --url "http://127.0.0.1:$(cat "$WORK/port")/"
check "mb for events" $mc mb "$events"
check "event add" $mc event add "$events" "$arn" --event put,delete --suffix .txt
check "event ls" bash -c "$mc event ls $events | grep -q '$arn.*s3:ObjectCreated:\*,s3:ObjectRemoved:\*.*.txt'"
check "event add of an unsupported event is rejected" refused "event put,delete" $mc event add "$events" "$arn" --event get
check "cp into the bucket with events" bash -c "$mc cp '$DATA/five' $events/a.txt && $mc cp '$DATA/five' $events/a.bin"
check "the webhook receives the event" heard '"EventName":"s3:ObjectCreated:Put","Key":"[^"]*/a.txt"'
check "event rm" $mc event rm --force "$events"
check "event ls is empty" bash -c "[ -z \"\$($mc event ls $events)\" ]"
check "rb of the bucket with events" $mc rb --force "$events"
check "target delete" target delete
kill "$hook"

# Administration. A MinIO user maps to a user with an access key of the same name.
# A gateway rejects changes to users and keys, so they go to a node. The user's other requests go to the gateway.
check "alias set for root" $mc alias set m "${NODE_ENDPOINT:-$ENDPOINT}" "$ROOT_KEY" "$ROOT_SECRET"
user="$CLIENT-user" key="$CLIENT-key-1" policy="$CLIENT-photos"
cat >"$WORK/policy.json" <<JSON
{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::$BUCKET/*"]}]}
JSON
as_user() { # SECRET COMMAND...: runs mc with the alias `u` set to that user
  local secret=$1
  shift
  $mc alias set u "$ENDPOINT" "$key_of_user" "$secret" && $mc "$@"
}
key_of_user=$user
check "admin info" bash -c "$mc admin info m | grep -q 'minikv'"
check "admin user add" $mc admin user add m "$user" first-secret
check "admin user ls" bash -c "$mc admin user ls m | grep enabled | grep -q $user"
check "a user without a policy has no permissions" refused "Access Denied" as_user first-secret mb "u/$BUCKET"
check "admin policy create" $mc admin policy create m "$policy" "$WORK/policy.json"
check "admin policy ls" bash -c "$mc admin policy ls m | grep -qx '$policy *'"
check "admin policy info" bash -c "$mc admin policy info m $policy | grep -q s3:GetObject"
check "admin policy attach" $mc admin policy attach m "$policy" readwrite --user "$user"
check "admin policy attach again" $mc admin policy attach m "$policy" --user "$user"
check "admin policy attach to an unknown user is rejected" refused "there is no user" $mc admin policy attach m "$policy" --user nobody-here
check "admin policy attach of an unknown policy is rejected" refused "there is no policy" $mc admin policy attach m none-such --user "$user"
check "admin user info" bash -c "$mc admin user info m $user | grep -q $policy"
check "admin user policy" bash -c "$mc admin user policy m $user | grep -q s3:GetObject"
check "admin policy entities" bash -c "$mc admin policy entities m --policy $policy | grep -q $user && $mc admin policy entities m --user $user | grep -q readwrite && $mc admin policy entities m | grep -q $user"
check "the user may do what its policies allow" as_user first-secret mb "u/$BUCKET"
check "admin commands are denied to an ordinary user" refused "do not allow" as_user first-secret admin user ls u
check "admin user add sets a new secret" bash -c "$mc admin user add m $user second-secret"
check "the old secret is refused" refused "" as_user first-secret ls u
check "the new secret is accepted" as_user second-secret ls u
ENDPOINT=${NODE_ENDPOINT:-$ENDPOINT} check "a user creates its own access key" as_user second-secret admin accesskey create u --description "for backups"
check "a user lists its own access keys" as_user second-secret admin accesskey ls u
check "root creates its own access key" bash -c "$mc admin accesskey create m --access-key $key && $mc admin accesskey ls m --self | grep -q $key && $mc admin accesskey rm m $key"
check "admin group add" $mc admin group add m "$user-group" "$user"
check "admin group add of an unknown user is rejected" refused "there is no user" $mc admin group add m "$user-group" nobody-here
check "admin policy attach --group" $mc admin policy attach m diagnostics --group "$user-group"
check "the group's policy applies" as_user second-secret admin info u
check "admin group ls and info" bash -c "$mc admin group ls m | grep -q $user-group && $mc admin group info m $user-group | grep -q diagnostics"
check "user info and policy entities show the group" bash -c "$mc admin user info m $user | grep -q $user-group && $mc admin policy entities m --policy diagnostics | grep -q $user-group"
check "admin group disable" bash -c "$mc admin group disable m $user-group && $mc admin group info m $user-group | grep -q disabled"
check "admin group rm" bash -c "$mc admin group rm m $user-group $user && $mc admin group rm m $user-group"
check "admin accesskey create" $mc admin accesskey create m "$user" --access-key "$key" --secret-key key-secret-1 --expiry-duration 24h
check "admin accesskey ls" bash -c "$mc admin accesskey ls m | grep $key | grep -q 'from now' && $mc admin accesskey ls m $user | grep -q $key"
check "admin accesskey info" bash -c "$mc admin accesskey info m $key | grep -q $user"
key_of_user=$key
check "the access key is accepted" as_user key-secret-1 ls "u/$BUCKET"
check "admin accesskey edit" $mc admin accesskey edit m "$key" --secret-key key-secret-2 --policy "$WORK/policy.json"
check "the edited access key has fewer permissions than its user" refused "Access Denied" as_user key-secret-2 ls "u/$BUCKET"
check "admin accesskey edit --name" bash -c "$mc admin accesskey edit m $key --name laptop && $mc admin accesskey info m $key | grep -q laptop"
check "admin accesskey disable" $mc admin accesskey disable m "$key"
check "admin accesskey info shows that it is disabled" bash -c "$mc admin accesskey info m $key | grep -q disabled"
check "admin accesskey enable" $mc admin accesskey enable m "$key"
check "admin accesskey rm" $mc admin accesskey rm m "$key"
check "admin accesskey info of an unknown key fails" bash -c "$mc admin accesskey info m $key 2>&1 | grep -q 'no access key'"
check "admin user svcacct" bash -c "$mc admin user svcacct add m $user --access-key $key --secret-key key-secret-3 && $mc admin user svcacct ls m $user | grep -q $key && $mc admin user svcacct info m $key | grep -q $user && $mc admin user svcacct edit m $key --secret-key key-secret-4 && $mc admin user svcacct rm m $key"
check "quota set" $mc quota set "m/$BUCKET" --size 1KiB
check "quota info" bash -c "$mc quota info m/$BUCKET | grep -q '1.0 KiB'"
check "the quota is enforced" refused "quota" $mc cp "$DATA/over-64k" "m/$BUCKET/too-much"
check "quota clear" $mc quota clear "m/$BUCKET"
check "the upload succeeds without the quota" $mc cp "$DATA/over-64k" "m/$BUCKET/enough"
check "quota info of an unknown bucket fails" refused "does not exist" $mc quota info "m/$BUCKET-none"
check "admin user disable" $mc admin user disable m "$user"
key_of_user=$user
check "a disabled user is refused" refused "" as_user second-secret ls u
check "admin user enable" $mc admin user enable m "$user"
check "admin policy detach" $mc admin policy detach m "$policy" --user "$user"
check "admin policy detach again" $mc admin policy detach m "$policy" --user "$user"
check "admin policy rm" $mc admin policy rm m "$policy"
check "admin user rm" $mc admin user rm m "$user"
check "admin user info of an unknown user fails" refused "there is no user" $mc admin user info m "$user"
check "admin heal suggests an alternative" refused "minikv status" $mc admin heal m
check "admin service restart suggests an alternative" refused "systemctl" $mc --json admin service restart m
check "admin config suggests an alternative" refused "minikv config show" $mc admin config get m api
check "idp suggests an alternative" refused "minikv idp" $mc idp openid ls m
check "rb the bucket again" $mc rb --force "m/$BUCKET"
