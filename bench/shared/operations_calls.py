"""The calls of `operations.py`. Each scenario leaves the store ready for its next run."""

import json
import re
import time
from collections.abc import Callable
from functools import cache

from faults.accidents.client import ROOT
from minio.crypto import encrypt

from shared.operations_store import (
    LIFECYCLE,
    POLICY,
    TENANT,
    VERSIONING,
    Body,
    Store,
    notification,
    replication,
    xml,
)

Scenario = Callable[[Store], None]
SCENARIOS: list[Scenario] = []
TAGS = xml(Tagging={"TagSet": {"Tag": {"Key": "a", "Value": "b"}}})


def scenario(calls: Scenario) -> Scenario:
    SCENARIOS.append(calls)
    return calls


def in_seconds(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + seconds))


@scenario
def objects(call: Store) -> None:
    call("PutObject", "PUT /data/a", "value")
    call("GetObject", "GET /data/a")
    call("HeadObject", "HEAD /data/a")
    call("CopyObject", "PUT /data/b", x_amz_copy_source="/data/a")
    call("GetObjectAttributes", "GET /data/a?attributes", x_amz_object_attributes="ETag")
    call("PutObjectAcl", "PUT /data/a?acl", x_amz_acl="private")
    call("GetObjectAcl", "GET /data/a?acl")
    call("PutObjectTagging", "PUT /data/a?tagging", TAGS)
    call("GetObjectTagging", "GET /data/a?tagging")
    call("DeleteObjectTagging", "DELETE /data/a?tagging", status=204)
    call("RestoreObject", "POST /data/a?restore", xml(RestoreRequest={"Days": 1}), 403)
    call("ListObjects", "GET /data")
    call("ListObjectsV2", "GET /data?list-type=2")
    call("ListObjectVersions", "GET /data?versions")
    call("DeleteObject", "DELETE /data/a", status=204)
    call("DeleteObjects", "POST /data?delete", xml(Delete={"Object": {"Key": "b"}}))


@scenario
def uploads(call: Store) -> None:
    def begin() -> str:
        created = call("CreateMultipartUpload", "POST /data/parts?uploads").body.decode()
        return f"/data/parts?uploadId={re.findall('<UploadId>(.*?)<', created)[0]}"

    upload = begin()
    etag = call("UploadPart", f"PUT {upload}&partNumber=1", "value").headers["etag"]
    call("ListParts", f"GET {upload}")
    call("ListMultipartUploads", "GET /data?uploads")
    call("CompleteMultipartUpload", f"POST {upload}", xml(CompleteMultipartUpload={"Part": {"PartNumber": 1, "ETag": etag}}))
    upload = begin()
    call("UploadPartCopy", f"PUT {upload}&partNumber=1", x_amz_copy_source="/data/parts")
    call("AbortMultipartUpload", f"DELETE {upload}", status=204)


@scenario
def versions(call: Store) -> None:
    call("PutObjectLockConfiguration", "PUT /locked?object-lock", xml(ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"}))
    call("GetObjectLockConfiguration", "GET /locked?object-lock")
    call("PutObject with versions", "PUT /locked/a", "value")
    call("PutObjectLegalHold", "PUT /locked/a?legal-hold", xml(LegalHold={"Status": "ON"}))
    call("GetObjectLegalHold", "GET /locked/a?legal-hold")
    call("PutObjectRetention", "PUT /locked/a?retention", xml(Retention={"Mode": "GOVERNANCE", "RetainUntilDate": in_seconds(3600)}))
    call("GetObjectRetention", "GET /locked/a?retention")
    call("bucketSnapshot", f"GET buckets/locked/snapshot?at={in_seconds(0)}")
    call("rewindBucket", f"POST buckets/settings/rewind?to={in_seconds(0)}")


@scenario
def snapshots(call: Store) -> None:
    path = "buckets/locked/snapshots"
    call("takeSnapshot", f"POST {path}")
    call("createSnapshot", f"PUT {path}/named")
    call("browseSnapshot", f"GET {path}/named/objects")
    call("rewindToSnapshot", f"POST {path}/named/rewind")
    call("scheduleSnapshots", "PUT buckets/locked/snapshot-schedule?every=1h&keep=2")
    call("unscheduleSnapshots", "DELETE buckets/locked/snapshot-schedule")
    for snapshot in json.loads(call("listSnapshots", f"GET {path}").body)["snapshots"]:
        call("deleteSnapshot", f"DELETE {path}/{snapshot['name']}", status=204)


@scenario
def buckets(call: Store) -> None:
    call("CreateBucket", "PUT /new")
    call("HeadBucket", "HEAD /new")
    call("GetBucketLocation", "GET /new?location")
    call("PutBucketVersioning", "PUT /new?versioning", VERSIONING)
    call("GetBucketVersioning", "GET /new?versioning")
    call("setCompression", "PUT buckets/new/compression?to=lz4")
    call("compression", "GET buckets/new/compression")
    call("DeleteBucket", "DELETE /new", status=204)
    call("CreateBucket as a tenant", "PUT /new", user=TENANT)
    call("ListBuckets as a tenant", "GET /", user=TENANT)
    call("ListBuckets by prefix", "GET /?prefix=sett")
    call("ListBuckets in pages", "GET /?max-buckets=2")
    call("forceDeleteBucket", "DELETE buckets/new")


@scenario
def bucket_settings(call: Store) -> None:
    encryption = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    for name, query, body, status in [
        ("BucketCors", "cors", xml(CORSConfiguration={"CORSRule": {"AllowedMethod": "GET", "AllowedOrigin": "*"}}), 200),
        ("BucketEncryption", "encryption", xml(ServerSideEncryptionConfiguration={"Rule": encryption}), 200),
        ("BucketLifecycleConfiguration", "lifecycle", LIFECYCLE, 200),
        ("BucketOwnershipControls", "ownershipControls", xml(OwnershipControls={"Rule": {"ObjectOwnership": "ObjectWriter"}}), 200),
        ("BucketTagging", "tagging", TAGS, 204),
        ("BucketWebsite", "website", xml(WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}}), 200),
        ("PublicAccessBlock", "publicAccessBlock", xml(PublicAccessBlockConfiguration={"BlockPublicAcls": "true"}), 200),
    ]:
        call(f"Put{name}", f"PUT /settings?{query}", body, status)
        call(f"Get{name}", f"GET /settings?{query}")
        call(f"Delete{name.removesuffix('Configuration')}", f"DELETE /settings?{query}", status=204)
    call("PutBucketPolicy", "PUT /data?policy", POLICY.replace('"Effect"', '"Principal": "*", "Effect"'), 204)
    call("GetBucketPolicy", "GET /data?policy")
    call("GetBucketPolicyStatus", "GET /data?policyStatus")
    call("DeleteBucketPolicy", "DELETE /data?policy", status=204)
    call("PutBucketAcl", "PUT /settings?acl", x_amz_acl="private")
    call("GetBucketAcl", "GET /settings?acl")


@scenario
def default_settings(call: Store) -> None:
    for name, query, body in [
        ("AccelerateConfiguration", "accelerate", xml(AccelerateConfiguration={"Status": "Suspended"})),
        ("Logging", "logging", xml(BucketLoggingStatus="")),
        ("RequestPayment", "requestPayment", xml(RequestPaymentConfiguration={"Payer": "BucketOwner"})),
    ]:
        call(f"PutBucket{name}", f"PUT /settings?{query}", body)
        call(f"GetBucket{name}", f"GET /settings?{query}")
    # minikv never has a configuration of these kinds.
    for query in "analytics", "intelligent-tiering", "inventory", "metrics":
        name = f"Bucket{query.title().replace('-', '')}Configuration"
        call(f"List{name}s", f"GET /settings?{query}")
        call(f"Get{name}", f"GET /settings?{query}&id=a", status=404)
        call(f"Delete{name}", f"DELETE /settings?{query}&id=a", status=404)


@scenario
def targets(call: Store) -> None:
    call("putTarget", "PUT targets/hook", {"url": call.peers.url, "tenants": ["default"]})
    call("testTarget", "POST targets/hook/test")
    call("PutBucketNotificationConfiguration", "PUT /settings?notification", notification("hook"))
    call("GetBucketNotificationConfiguration", "GET /settings?notification")
    call("", "PUT /settings?notification", xml(NotificationConfiguration=""))
    call("deleteTarget", "DELETE targets/hook")


@scenario
def sites(call: Store) -> None:
    call("putSite", "PUT sites/away", call.peers.site)
    call("testSite", "POST sites/away/test")
    call("PutBucketReplication", "PUT /settings?replication", replication("away"))
    call("GetBucketReplication", "GET /settings?replication")
    call("resync", "POST replication/settings/resync")
    call("dismissFailures", "POST replication/settings/dismiss")
    call("DeleteBucketReplication", "DELETE /settings?replication", status=204)
    call("addReplication", "PUT buckets/settings/replication?site=away&destination=data")
    call("removeReplication", "DELETE buckets/settings/replication?site=away&destination=data")
    call("deleteSite", "DELETE sites/away")


@scenario
def keys_and_values(call: Store) -> None:
    call("putKey", "PUT /kv/v1/data/key", "value")
    call("getKey", "GET /kv/v1/data/key")
    call("renewKey", "PATCH /kv/v1/data/key?ttl=1h")
    call("getKeys", "POST /kv/v1/_get", {"keys": ["data/key"]})
    call("rangeKeys", "GET /kv/v1/data")
    call("transactKeys", "POST /kv/v1/_txn", {"do": [{"put": "data/key", "value": "x"}]})
    call("writeKeys", "POST /kv/v1/_batch", {"do": [{"put": "data/key", "value": "y"}]})
    call("deleteKey", "DELETE /kv/v1/data/key", status=204)


@scenario
def tenants(call: Store) -> None:
    call("createTenant", "POST tenants", {"name": "new"})
    call("setRateLimits", "PUT rate-limits/new?requests_per_second=100")
    for kind, name in ("tenant", "new"), ("bucket", "settings"):
        call(f"setQuota of a {kind}", f"PUT quotas/{kind}s/{name}?objects=100")
        call(f"changeQuota of a {kind}", f"PATCH quotas/{kind}s/{name}?objects=200")
        call(f"quota of a {kind}", f"GET quotas/{kind}s/{name}")
        call(f"unsetQuota of a {kind}", f"DELETE quotas/{kind}s/{name}")
        call(f"usageHistory of a {kind}", f"GET usage/history?{kind}={name}")
    call("deleteTenant", "DELETE tenants/new")


@scenario
def departure(call: Store) -> None:
    call("", "POST tenants", {"name": "leaving"})
    call("suspendTenant", "PUT tenants/leaving/suspension", {"read_only": True})
    call("resumeTenant", "DELETE tenants/leaving/suspension")
    call("", "PUT tenants/leaving/suspension", {"read_only": False})
    account = json.loads(call("purgePlan", "GET tenants/leaving/purge").body)["account"]
    call("purgeTenant", "POST tenants/leaving/purge", {"account": account})


@scenario
def identities(call: Store) -> None:
    call("putPolicy", "PUT policies/new", POLICY)
    call("policy", "GET policies/new")
    call("createUser", "POST users", {"name": "new"})
    call("changeUser", "POST users/new/enable")
    call("changeSelfService", "POST users/new/self-service/enable")
    call("createGroup", "POST groups", {"name": "new"})
    call("addGroupMember", "PUT groups/new/members/new")
    call("changeGroup", "POST groups/new/enable")
    for kind in "user", "group":
        call(f"changePolicy of a {kind}", f"POST policies/new/attach?{kind}=new")
    call("grantBucket", "PUT buckets/data/access?user=new&level=read-only")
    call("revokeBucket", "DELETE buckets/data/access?user=new")
    call("explain", "GET explain?user=new&action=s3:PutObject&resource=data/a")
    call("createAccessKey", "POST access-keys", {"user": "new", "access_key": "new-key", "secret_key": TENANT[1]})
    call("createAccessKey for oneself", "POST access-keys", {}, user=("new-key", TENANT[1]))
    call("accessKeys of a user", "GET access-keys?user=new")
    call("editAccessKey", "POST access-keys/new-key/edit", {"name": "edited"})
    call("rotateAccessKey", "POST access-keys/new-key/rotate")
    call("changeAccessKey", "POST access-keys/new-key/disable")
    call("deleteAccessKey", "DELETE access-keys/new-key")
    call("applyState", "POST state", {"users": [{"name": "new", "enabled": False}]})
    call("removeGroupMember", "DELETE groups/new/members/new")
    call("deleteGroup", "DELETE groups/new")
    call("deleteUser", "DELETE users/new")
    call("deletePolicy", "DELETE policies/new")


@scenario
def sign_in(call: Store) -> None:
    oidc = {"url": call.peers.url, "client_id": "store", "required_claims": {"sub": ["ann"]}}
    settings = {"allow_plaintext": True, "policies": ["readonly"], "protocol": {"oidc": oidc}}
    call("putIdentityProvider", "PUT identity-providers/sso", {"settings": settings})
    role = re.findall('"(arn:.*?)"', call("identityProviders", "GET identity-providers").body.decode())[0]
    call("testIdentityProvider", "POST identity-providers/sso/test")
    form = f"Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={role}&WebIdentityToken={call.peers.token()}"
    call("AssumeRoleWithWebIdentity", "POST /", form, content_type="application/x-www-form-urlencoded")
    session = json.loads(call("sessions", "GET sessions").body)["sessions"][0]["id"]
    call("revokeSession", f"DELETE sessions/{session}")
    call("deleteIdentityProvider", "DELETE identity-providers/sso")


LISTINGS = {name: name for name in ("tenants", "users", "groups", "policies", "usage")} | {"accessKeys": "access-keys", "rateLimits": "rate-limits"}


@scenario
def listings_of_a_tenant(call: Store) -> None:
    for name, url in (LISTINGS | {"sessions": "sessions", "usageHistory": "usage/history", "quota": "quotas/buckets/small", "whoami": "whoami"}).items():
        call(f"{name} as a tenant", f"GET {url}", user=TENANT)


@scenario
def listings_of_everything(call: Store) -> None:
    for name, url in (LISTINGS | {"ListBuckets": "/", "exportState": "state", "metrics": "/metrics"}).items():
        call(name, f"GET {url}")
    for name in "tenants", "users", "groups", "policies", "usage", "accessKeys", "buckets", "replication":
        call(f"{name} in pages", f"GET {LISTINGS.get(name, name)}", x_minikv_page="first")
    for name in "buckets", "targets", "sites", "replication":
        call(name, f"GET {name}")


@scenario
def status(call: Store) -> None:
    for name, url in {"live": "/livez", "ready": "/readyz", "healthLive": "/health/live", "healthReady": "/health/ready", "openapi": "openapi.json"}.items():
        call(name, f"GET {url}")
    for name in "status", "summary", "traffic", "cluster", "clock", "drives", "erasure":
        call(name, f"GET {name}")
    call("", "PUT /data/status", "value")
    call("status after a write", "GET status")
    call("usageHistory", "GET usage/history")
    call("metering", "GET metering")
    call("explainRequest", f"GET requests/{call('', 'GET /data/missing', status=404).headers['x-amz-request-id']}")


@scenario
def audit(call: Store) -> None:
    call("auditSearch", "GET audit?last=10")
    call("auditVerify", "GET audit/verify")


@scenario
def cluster(call: Store) -> None:
    call("confirmClock", f"POST clock/confirm?time_ms={int(time.time() * 1000)}")
    call("rebalancePlan", "GET cluster/rebalance")
    call("rebalance", "POST cluster/rebalance")
    call("setReplicas", "POST cluster/replicas/3")
    call("upgrade", "POST cluster/upgrade")
    call("joinToken", "POST cluster/token")
    call("gatewayToken", "POST cluster/gateway-tokens")
    token = json.loads(call("gatewayTokens", "GET cluster/gateway-tokens").body)["tokens"][-1]["number"]
    call("revokeGatewayToken", f"DELETE cluster/gateway-tokens/{token}")
    call("changeNode", "POST cluster/nodes/1/undrain")
    call("introduce", "POST cluster/initial-nodes", {"question": "00" * 32})
    # These need a lost node.
    call("recoveryPlan", "GET cluster/recover?lost=9", status=404)
    call("recover", "POST cluster/recover?lost=9&incarnation=1", status=404)


@scenario
def drives(call: Store) -> None:
    call("changeImpact", "GET erasure/impact?change=drain-drive&subject=1")
    call("setScheme", "POST erasure/scheme/auto")
    # A change of the drives would move data during the other measurements.
    used = call.node.root / "drive-0"
    call("addDrive", f"POST drives?path={used}", status=409)
    call("drainDrive", "POST drives/99/drain", status=404)
    call("removeDrive", "POST drives/99/remove", status=404)
    call("replaceDrive", f"POST drives/99/replace?path={used}", status=404)


@scenario
def backups(call: Store) -> None:
    backup = json.loads(call("beginBackup", "POST backups").body)["id"]
    call("keepBackup", f"PUT backups/{backup}", status=204)
    # `Read` of backup.proto: from node 1, the first row of the directory.
    call("readBackup", f"POST backups/{backup}/read", bytes.fromhex("1001 1a03020001 2203020002"))
    call("endBackup", f"DELETE backups/{backup}", status=204)
    call("reportBackup", "POST backup-history", b'{"destination": "/a", "event": {"kind": "failed"}}')
    call("backupHistory", "GET backup-history")
    # `Track` of standby.proto.
    call("compareBackup", "POST backups/rows/compare", bytes.fromhex("2a00"))
    call("reportStandby", "POST standbys", b'{"id": "1", "name": "a", "counter": 0, "advance": true, "missing_items": 0}')
    call("standbys", "GET standbys")
    call("forgetStandby", "DELETE standbys/a", status=204)


@cache
def encrypted(text: str) -> bytes:
    return encrypt(text.encode(), ROOT[1])


def minio_calls(store: Store) -> Callable[..., None]:
    def call(name: str, request: str, body: Body = b"", status: int = 200, user: tuple[str, str] = ROOT) -> None:
        store(f"minio:{name}", request.replace(" ", " /minio/admin/v3/"), body, status, user)

    return call


@scenario
def minio_identities(store: Store) -> None:
    call = minio_calls(store)
    call("PutPolicy", "PUT add-canned-policy?name=new", POLICY)
    call("PolicyInfo", "GET info-canned-policy?name=new")
    call("AddUser", "PUT add-user?accessKey=new", encrypted('{"secretKey": "new-secret"}'))
    call("UserInfo", "GET user-info?accessKey=new")
    call("SetUserStatus", "PUT set-user-status?accessKey=new&status=enabled")
    call("SetPolicies", "PUT set-user-or-group-policy?userOrGroup=new&policyName=readonly")
    call("AssociatePolicies", "POST idp/builtin/policy/attach", encrypted('{"user": "new", "policies": ["new"]}'))
    call("PolicyEntities", "GET idp/builtin/policy-entities?user=new")
    call("UpdateGroup", "PUT update-group-members", {"group": "new", "members": ["new"]})
    call("GroupInfo", "GET group?group=new")
    call("SetGroupStatus", "PUT set-group-status?group=new&status=enabled")
    call("NewKey", "PUT add-service-account", encrypted('{"targetUser": "new", "accessKey": "new-key"}'))
    call("EditKey", "POST update-service-account?accessKey=new-key", encrypted('{"newName": "edited"}'), 204)
    call("KeyInfo", "GET info-service-account?accessKey=new-key")
    call("KeysOfUser", "GET list-service-accounts?user=new")
    call("KeysOfLdapUser", "GET idp/ldap/list-access-keys?userDN=new")
    call("KeysByUser", "GET list-access-keys-bulk?users=new")
    call("RemoveKey", "DELETE delete-service-account?accessKey=new-key", status=204)
    call("RemoveUser", "DELETE remove-user?accessKey=new")
    call("RemovePolicy", "DELETE remove-canned-policy?name=new")
    store("", "DELETE groups/new")


@scenario
def minio_reports(store: Store) -> None:
    call = minio_calls(store)
    call("Info", "GET info")
    call("SetQuota", "PUT set-bucket-quota?bucket=locked", {"size": 1 << 30})
    call("GetQuota", "GET get-bucket-quota?bucket=locked")
    listings = {"ListUsers": "list-users", "ListGroups": "groups", "ListPolicies": "list-canned-policies"}
    for name, url in (listings | {"AccountInfo": "accountinfo", "DataUsage": "datausageinfo"}).items():
        call(f"{name} as a tenant", f"GET {url}", user=TENANT)


@scenario
def drive_upkeep(call: Store) -> None:
    for name, url in {"flushDrives": "flush", "purgeDrives": "purge", "setSnapshots": "snapshots?interval_seconds=3600"}.items():
        call(name, f"POST drives/{url}")
        # Keeps its background work out of the next call.
        call.wait_for_background_work()


@scenario
def upkeep(call: Store) -> None:
    """The last scenario, because its work continues in the background."""
    call("beginUpkeep", "POST upkeep/repair")
    call("upkeep", "GET upkeep/repair")
