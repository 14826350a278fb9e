"""The scenarios of `survey.py`. Each gets a new store, and runs with its usual number of items and with ten times as many."""

import json
import random
import re
import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from faults.accidents.client import ROOT, Response
from faults.accidents.objects import in_parallel
from harness import until

from shared import operations_calls
from shared.operations_calls import encrypted
from shared.operations_store import (
    POLICY,
    TENANT,
    VERSIONING,
    Body,
    Store,
    notification,
    replication,
    xml,
)
from shared.survey_site import FORM, Site

MIB = 1 << 20


@dataclass(frozen=True)
class Scenario:
    run: Callable[[Site], None]
    sizes: tuple[int, ...]
    unit: str
    drives: int = 0
    needs_node: bool = False


SCENARIOS: dict[str, Scenario] = {}


def scenario(usual: int, unit: str, drives: int = 0, needs_node: bool = False) -> Callable[[Callable[[Site], None]], None]:
    def add(run: Callable[[Site], None]) -> None:
        SCENARIOS[run.__name__] = Scenario(run, (usual, 10 * usual), unit, drives, needs_node)

    return add


def names(site: Site, prefix: str) -> list[str]:
    return [f"{prefix}{number:04}" for number in range(site.size)]


def minio(site: Site, name: str, request: str, body: Body = b"") -> None:
    site(f"minio:{name}", request.replace(" ", " /minio/admin/v3/"), body)


def now() -> str:
    """A time that is later than all writes so far, and earlier than all that follow."""
    time.sleep(0.01)
    moment = time.time()
    time.sleep(0.01)
    return time.strftime(f"%Y-%m-%dT%H:%M:%S.{int(moment % 1 * 1000):03}Z", time.gmtime(moment))


def begin_upload(site: Site, path: str) -> str:
    return f"{path}?uploadId={re.findall('<UploadId>(.*?)<', site('', f'POST {path}?uploads').body.decode())[0]}"


def status_reports(site: Site, variant: str) -> None:
    for name, url in {"status": "status", "summary": "summary", "metrics": "/metrics", "exportState": "state"}.items():
        site(f"{name} {variant}", f"GET {url}")
    site.command("status", "", variant)


@scenario(100, "objects")
def listings(site: Site) -> None:
    site.fill(names(site, "data/flat/"))
    site.fill(f"{folder}/key" for folder in names(site, "data/folders/"))
    for name, query in {"ListObjects": "", "ListObjectsV2": "list-type=2&fetch-owner=true&", "ListObjectVersions": "versions&"}.items():
        site(name, f"GET /data?{query}prefix=flat/")
        site(f"{name} of folders", f"GET /data?{query}prefix=folders/&delimiter=/")
    site("ListObjectsV2 with metadata", "GET /data?list-type=2&metadata=true&prefix=flat/")
    site.command("ls", "data/flat/")
    site.command("ls", "data/folders/", "of folders")
    site.command("range", "data/flat/ --values")


@scenario(20, "objects")
def folders(site: Site) -> None:
    for name in names(site, "up/"):
        site.file(name, "v" * 100)
    site("", "PUT /copies")
    site.command("cp", "-r up s3://data/files/", "to a bucket")
    site.command("cp", "-r s3://data/files/ down", "from a bucket")
    site.command("cp", "-r s3://data/files/ s3://copies/", "between buckets")
    site.command("export", "data exported")
    console = site.console()
    console("GET deletable/data")
    console("POST archives/data", {"selection": json.dumps({"prefix": "files/", "names": []})}, is_form=True)
    site.command("delete", "-r data/files/ --yes")
    site.command("bucket delete", "copies --force")
    site.fill(names(site, "data/"))
    site("DeleteObjects", "POST /data?delete", xml(Delete="".join(xml(Object={"Key": key}) for key in names(site, ""))))


@scenario(100, "keys")
def values(site: Site) -> None:
    kinds = {"plain": ({}, 100), "larger": ({}, 8 << 10), "encrypted": ({"encryption": "sse-s3"}, 100), "compressed": ({"compression": "zstd"}, 1500)}
    site.declare(buckets=({"name": kind, **settings} for kind, (settings, _) in kinds.items()))
    for kind, (_, length) in kinds.items():
        keys = names(site, f"{kind}/")
        site.fill(keys, "v" * length)
        site(f"getKeys of {kind} values", "POST /kv/v1/_get", {"keys": keys})
        # One page has less than 2 MiB.
        if kind != "larger":
            site(f"rangeKeys of {kind} values", f"GET /kv/v1/{kind}?limit=1000&values=1")
    site.command("batch", site.file("batch.json", json.dumps({"do": [{"put": key, "value": "w"} for key in names(site, "plain/")]})))


@scenario(10, "links")
def links(site: Site) -> None:
    site.console()("POST sign", json.dumps([{"bucket": "data", "key": key} for key in names(site, "")]))


@scenario(100, "changes")
def watches(site: Site) -> None:
    token = json.loads(site("", "GET /kv/v1/data").body)["watch"]
    site.fill(names(site, "data/"))
    site.follow("watchKeys", f"/kv/v1/data?watch={token}", b'"type":"put"')
    site.follow("watchKeys with values", f"/kv/v1/data?watch={token}&values=1", b'"type":"put"')
    site.follow("ListenBucketNotification", "/data?events=s3:ObjectCreated:*", b'"eventName"', lambda: site.fill(names(site, "data/new/")))


@scenario(6, "keys")
def transactions(site: Site) -> None:
    keys = names(site, "data/")
    puts = {"do": [{"put": key, "value": "v"} for key in keys]}
    site("transactKeys with puts", "POST /kv/v1/_txn", puts)
    site("transactKeys with checks", "POST /kv/v1/_txn", {"if": [{"key": key, "present": True} for key in keys], "do": [{"delete": "data/other"}]})
    site("transactKeys with larger values", "POST /kv/v1/_txn", {"do": [{"put": key, "value": "v" * (128 << 10)} for key in keys]})
    site.command("txn", site.file("txn.json", json.dumps(puts)))
    site.declare(buckets=({"name": name} for name in names(site, "bucket-")))
    keys = [f"{name}/key" for name in names(site, "bucket-")]
    puts = {"do": [{"put": key, "value": "v"} for key in keys]}
    site("writeKeys across buckets", "POST /kv/v1/_batch", puts)
    site("transactKeys across buckets", "POST /kv/v1/_txn", puts)
    site("getKeys across buckets", "POST /kv/v1/_get", {"keys": keys})


@scenario(20, "objects")
def history(site: Site) -> None:
    keys, path = names(site, "data/"), "buckets/data/snapshots"
    site("", "PUT /data?versioning", VERSIONING)
    site.fill(keys)
    moment = now()
    site("createSnapshot", f"PUT {path}/first")
    site.fill(keys, "changed")
    site("bucketSnapshot", f"GET buckets/data/snapshot?at={moment}")
    site("browseSnapshot", f"GET {path}/first/objects")
    site.command("cp", "-r --snapshot first s3://data/ old", "from a snapshot")
    site("rewindBucket", f"POST buckets/data/rewind?to={moment}")
    site.fill(keys, "changed")
    site("rewindToSnapshot", f"POST {path}/first/rewind")
    site.fill(names(site, "data/new/"))
    site.command("bucket rewind", "data/new/ --snapshot first --yes", "of new keys")
    site.command("bucket snapshot delete", "data first")
    site.command("delete", "-r data/ --yes", "with versioning")


@scenario(100, "versions")
def versions(site: Site) -> None:
    site("", "PUT /data?versioning", VERSIONING)
    site.fill(["data/key"])
    moment = now()
    site.fill(["data/key"] * site.size, "changed")
    site("ListObjectVersions of one key", "GET /data?versions")
    site.command("ls", "data/ --versions", "of versions")
    site("bucketSnapshot of one key", f"GET buckets/data/snapshot?at={moment}")
    site("rewindBucket of one key", f"POST buckets/data/rewind?to={moment}")
    site("forceDeleteBucket of versions", "DELETE buckets/data")


@scenario(10, "snapshots")
def snapshots(site: Site) -> None:
    site("", "PUT /data?versioning", VERSIONING)
    for name in names(site, "s"):
        site.fill(["data/key"])
        site("", f"PUT buckets/data/snapshots/{name}")
    site("takeSnapshot", "POST buckets/data/snapshots")
    site("listSnapshots", "GET buckets/data/snapshots")
    site.command("bucket snapshot ls", "data")
    site("deleteSnapshot", "DELETE buckets/data/snapshots/s0000", status=204)


@scenario(20, "uploads")
def uploads(site: Site) -> None:
    upload = begin_upload(site, "/data/parts")
    in_parallel(lambda number: site("", f"PUT {upload}&partNumber={number + 1}", "v"), range(site.size))
    site("ListParts", f"GET {upload}")
    site("AbortMultipartUpload", f"DELETE {upload}", status=204)
    in_parallel(lambda path: begin_upload(site, path), names(site, "/data/"))
    site("ListMultipartUploads", "GET /data?uploads")
    site("DeleteBucket with uploads", "DELETE /data", status=204)


@scenario(2, "parts")
def parts(site: Site) -> None:
    site("", "PUT buckets/data/compression?to=lz4")
    upload = begin_upload(site, "/data/parts")
    tags = [site("", f"PUT {upload}&partNumber={number + 1}", bytes(5 * MIB)).headers["etag"] for number in range(site.size)]
    listed = "".join(xml(Part={"PartNumber": number, "ETag": tag}) for number, tag in enumerate(tags, 1))
    site("CompleteMultipartUpload", f"POST {upload}", xml(CompleteMultipartUpload=listed))
    site("HeadObject of a part", f"HEAD /data/parts?partNumber={site.size}", status=206)
    site("GetObjectAttributes", "GET /data/parts?attributes", x_amz_object_attributes="ObjectParts")
    site("GetObject in parts", "GET /data/parts")
    site("CopyObject in parts", "PUT /data/copy", x_amz_copy_source="/data/parts")
    site("DeleteObject in parts", "DELETE /data/parts", status=204)


@scenario(2, "MiB")
def large_objects(site: Site) -> None:
    data = random.randbytes(site.size * MIB)
    site.command("put", f"data/large {site.file('large', data)}")
    site.command("get", "data/large fetched")
    site("putKey", "PUT /kv/v1/data/value", data)
    site("getKey", "GET /kv/v1/data/value")
    site("CopyObject", "PUT /data/copy", x_amz_copy_source="/data/value")
    site("CopyObject onto itself", "PUT /data/copy", x_amz_copy_source="/data/copy", x_amz_metadata_directive="REPLACE")
    site("UploadPartCopy", f"PUT {begin_upload(site, '/data/parts')}&partNumber=1", x_amz_copy_source="/data/value")


@scenario(5, "rules")
def rules(site: Site) -> None:
    def repeated(element: str, rule: Callable[[str], dict[str, Any]]) -> str:
        return "".join(xml(**{element: rule(name)}) for name in names(site, "r"))

    def prefixed(document: str, element: str, prefix: Callable[[str, str], str]) -> str:
        start, rule, end = re.split(f"(<{element}>.*</{element}>)", document)
        return start + "".join(prefix(rule, name) for name in names(site, "")) + end

    def replicated(rule: str, name: str) -> str:
        return rule.replace(">all<", f">r{name}<").replace(">1<", f">{int(name)}<").replace("<Filter>", f"<Filter><Prefix>{name}/</Prefix>")

    def notified(rule: str, name: str) -> str:
        return rule.replace("<Queue>", xml(Filter={"S3Key": {"FilterRule": {"Name": "prefix", "Value": f"{name}/"}}}) + "<Queue>")

    site("", "PUT /data?versioning", VERSIONING)
    site("", "PUT targets/hook", {"url": site.peers.url})
    site("", "PUT sites/away", site.peers.site)
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    policy = {"Version": "2012-10-17", "Statement": [statement | {"Resource": f"arn:aws:s3:::data/{name}/*"} for name in names(site, "r")]}
    expiry = repeated("Rule", lambda name: {"ID": name, "Status": "Enabled", "Filter": {"Prefix": name}, "Expiration": {"Days": 30}})
    redirects = repeated("RoutingRule", lambda name: {"Condition": {"KeyPrefixEquals": name}, "Redirect": {"ReplaceKeyWith": "new"}})
    documents: list[tuple[str, str, Body, int]] = [
        ("Cors", "cors", xml(CORSConfiguration=repeated("CORSRule", lambda name: {"AllowedMethod": "GET", "AllowedOrigin": f"https://{name}.test"})), 200),
        ("LifecycleConfiguration", "lifecycle", xml(LifecycleConfiguration=expiry), 200),
        ("Tagging", "tagging", xml(Tagging={"TagSet": repeated("Tag", lambda name: {"Key": name, "Value": "v"})}), 204),
        ("Website", "website", xml(WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}, "RoutingRules": redirects}), 200),
        ("Policy", "policy", policy, 204),
        ("NotificationConfiguration", "notification", prefixed(notification("hook"), "QueueConfiguration", notified), 200),
        ("Replication", "replication", prefixed(replication("away"), "Rule", replicated), 200),
    ]
    for name, query, body, status in documents:
        site(f"PutBucket{name}", f"PUT /data?{query}", body, status)
        site(f"GetBucket{name}", f"GET /data?{query}")
    site("GetBucketPolicyStatus", "GET /data?policyStatus")
    site("PutObject with all rules", "PUT /data/key", "v")


@scenario(10, "buckets")
def buckets(site: Site) -> None:
    declared = "".join(f'[[buckets]]\nname = "{name}"\nSETTINGS\n' for name in names(site, "bucket-"))
    settings = 'versioning = "enabled"\nquota = { objects = 1000 }'
    site.command("apply", site.file("state.toml", declared.replace("SETTINGS", "")), "of new buckets")
    site.command("apply", site.file("state.toml", declared.replace("SETTINGS", settings)), "of changed buckets")
    site.command("apply", "state.toml", "of unchanged buckets")
    site.fill(f"{name}/key" for name in names(site, "bucket-"))
    for name, url in {"ListBuckets": "/", "buckets": "buckets", "usage": "usage", "usageHistory": "usage/history", "metering": "metering"}.items():
        site(name, f"GET {url}")
    status_reports(site, "with buckets")
    for name in "bucket ls", "usage", "quota ls", "doctor":
        site.command(name)
    site.command("apply", "--export", "--export")
    for name, url in {"Info": "info", "AccountInfo": "accountinfo", "DataUsage": "datausageinfo"}.items():
        minio(site, name, f"GET {url}")
    console = site.console()
    console("GET buckets")
    console("GET public-access")


@scenario(10, "tenants")
def tenants(site: Site) -> None:
    limits = {"quota": {"objects": 1000}, "rate-limits": {"requests-per-second": 1000}}
    site("applyState of tenants", "POST state", {"tenants": [{"name": name, **limits} for name in names(site, "tenant-")]})
    for name, url in {"tenants": "tenants", "rateLimits": "rate-limits", "usage": "usage", "usageHistory": "usage/history", "metering": "metering"}.items():
        site(f"{name} of tenants", f"GET {url}")
    site.command("tenant ls")
    site.command("quota ls", "", "of tenants")
    status_reports(site, "with tenants")


@scenario(5, "buckets")
def departure(site: Site) -> None:
    site.declare(tenants=[{"name": "leaving"}], buckets=({"name": name, "tenant": "leaving"} for name in names(site, "bucket-")))
    site.fill(f"{name}/key" for name in names(site, "bucket-"))
    site("", "PUT tenants/leaving/suspension", {"read_only": False})
    site.command("tenant export", "leaving exported")
    site.command("tenant delete", "leaving --purge --yes")


@scenario(10, "of each kind")
def identities(site: Site) -> None:
    users = names(site, "name-")
    state = {
        "policies": [{"name": name, "document": POLICY} for name in users],
        "groups": [{"name": name, "policies": [name]} for name in users],
        "users": [{"name": name, "policies": [name], "groups": [name]} for name in users],
        "keys": [{"access-key": f"key-{name}", "secret": TENANT[1], "user": name} for name in users],
    }
    site("applyState of identities", "POST state", state)
    site("applyState of unchanged identities", "POST state", state)
    for name, url in {"users": "users", "groups": "groups", "policies": "policies", "accessKeys": "access-keys", "exportState of identities": "state"}.items():
        site(name, f"GET {url}")
    for name in "user ls", "group ls", "policy ls", "access-key ls":
        site.command(name)
    listings = {"ListUsers": "list-users", "ListGroups": "groups", "ListPolicies": "list-canned-policies"}
    for name, url in (listings | {"PolicyEntities": "idp/builtin/policy-entities", "KeysByUser": "list-access-keys-bulk?all=true"}).items():
        minio(site, name, f"GET {url}")
    minio(site, "UpdateGroup", "PUT update-group-members", {"group": "all", "members": users})
    minio(site, "GroupInfo", "GET group?group=all")
    site.command("group remove", f"all {' '.join(users)}")
    site.command("group add", f"all {' '.join(users)}")


@scenario(10, "keys or policies")
def one_user(site: Site) -> None:
    policies = names(site, "name-")
    keys = [{"access-key": name, "secret": TENANT[1], "user": "ann"} for name in policies]
    site.declare(policies=({"name": name, "document": POLICY} for name in policies), users=[{"name": "ann"}], keys=keys)
    minio(site, "AssociatePolicies", "POST idp/builtin/policy/attach", encrypted(json.dumps({"user": "ann", "policies": policies})))
    minio(site, "SetPolicies", f"PUT set-user-or-group-policy?userOrGroup=ann&policyName={','.join(policies[1:])}")
    site("GetObject as a new caller", "GET /data/missing", status=403, user=(policies[0], TENANT[1]))
    site("explain", "GET explain?user=ann&action=s3:PutObject&resource=data/a")
    site.command("policy explain", "s3:GetObject data/a --user ann")
    minio(site, "KeysOfUser", "GET list-service-accounts?user=ann")
    site("deleteUser", "DELETE users/ann")


@scenario(10, "sessions")
def sessions(site: Site) -> None:
    oidc = {"url": site.peers.url, "client_id": "store", "required_claims": {"aud": ["store"]}}
    site("", "PUT identity-providers/sso", {"settings": {"allow_plaintext": True, "policies": ["readonly"], "protocol": {"oidc": oidc}}})
    role = re.findall('"(arn:.*?)"', site("", "GET identity-providers").body.decode())[0]

    def sign_in(**claims: object) -> None:
        form = f"Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={role}&WebIdentityToken={site.peers.token(**claims)}"
        site("", "POST /", form, content_type=FORM)

    # Sign-ins with the same claims would share a session.
    for name in names(site, "group-"):
        sign_in(groups=[name])
    listed = json.loads(site("sessions", "GET sessions").body)["sessions"]
    assert len(listed) == site.size, f"{len(listed)} sessions"
    site.command("session ls")
    site.command("session revoke", f"--user {listed[0]['user']}")
    for name in names(site, "user-"):
        sign_in(sub=name)
    site.command("idp delete", "sso --yes")


@scenario(5, "destinations")
def destinations(site: Site) -> None:
    buckets = names(site, "name-")
    site.declare(buckets=({"name": name, "versioning": "enabled"} for name in buckets))
    site("applyState of targets", "POST state", {"targets": [{"name": name, "url": site.peers.url} for name in buckets]})
    for name in buckets:
        site("", f"PUT /{name}?notification", notification(name))
    site("targets", "GET targets")
    site.command("target ls")
    status_reports(site, "with targets")
    for name in buckets:
        site("", f"PUT sites/{name}", site.peers.site)
        site("", f"PUT /{name}?replication", replication(name))
    site("sites", "GET sites")
    site.command("site ls")
    site("replication", "GET replication")
    site.command("replication status")
    site("", "PUT targets/unused", {"url": site.peers.url})
    site("deleteTarget", "DELETE targets/unused")
    site("", "PUT sites/unused", site.peers.site)
    site("deleteSite", "DELETE sites/unused")


@scenario(20, "objects", needs_node=True)
def resync(site: Site) -> None:
    def wait_until_replicated() -> None:
        until("nothing waits", lambda: all(not link["waiting"] for link in site.node.report("replication")["replication"]), 120, 0.1)

    def compare() -> None:
        site("", "POST replication/data/resync")
        wait_until_replicated()

    site("", "PUT /data?versioning", VERSIONING)
    site("", "PUT sites/away", site.peers.site)
    site("", "PUT /data?replication", replication("away"))
    site.fill(names(site, f"data/{site.node}/"))
    wait_until_replicated()
    site.measure("resync", compare, compare)


@scenario(50, "records")
def audit(site: Site) -> None:
    site.declare(users=({"name": name} for name in names(site, "name-")))
    until("all changes are audited", lambda: names(site, "name-")[-1].encode() in site("", "GET audit?last=10").body, 60)
    site("auditSearch", f"GET audit?last={site.size}")
    site("auditVerify", "GET audit/verify")
    site.command("audit tail", f"-n {site.size}")
    site.command("audit search", "--since 1h --affected name-0001")
    site.command("audit verify")


@scenario(1000, "objects", needs_node=True)
def upkeep(site: Site) -> None:
    site.fill(names(site, "data/"))
    site.command("verify", "--deep")
    site.command("repair")
    site.command("compact")


@scenario(2, "MiB", drives=5, needs_node=True)
def drive_changes(site: Site) -> None:
    def is_settled() -> bool:
        status = site.node.erasure()
        return not (status["converting_bytes"] or status["degraded_bytes"] or any(drive["state"] == "draining" for drive in status["drives"]))

    for path in names(site, "/data/"):
        site("", f"PUT {path}", random.randbytes(MIB))
    site.command("drive flush")
    site.command("erasure set", "2+1", is_done=is_settled)
    for name in "drive drain", "drive remove":
        fullest = max(site.node.erasure()["drives"], key=lambda drive: drive["fragment_bytes"])
        site.command(name, str(fullest["id"]), is_done=is_settled)
    site.command("drive ls")
    site.command("erasure status")


@scenario(10_000, "keys", needs_node=True)
def lost_segment(site: Site) -> None:
    site.fill(names(site, "data/"))
    site.node.stop()
    site.node.start()
    site.fill(["data/last-write"])
    site.node.kill()
    max(path for path in site.node.root.glob("data/log/meta-*.seg") if b"last-write" in path.read_bytes()).unlink()
    assert "can serve requests again" in site.recovery("recover", "--accept-loss", f"--data-dir={site.node.root}/data")


@scenario(10_000, "keys", needs_node=True)
def lost_majority(site: Site) -> None:
    others = [site.lab.member(), site.lab.member()]
    for node in others:
        node.start(site.node.invitation())
    until("the groups have settled", site.node.is_settled, 600, interval=1)
    site.fill(names(site, "data/"))
    for node in others:
        node.kill()
    until("the loss is noticed", lambda: site.node.run("cluster", "recover", "--lost=2,3", "--dry-run").returncode == 0, interval=1)
    site.recovery("cluster recover", "--lost=2,3", "--yes", f"--http-endpoint=http://{site.node.http}")


@scenario(10, "5 MiB and 1,000 keys", drives=4, needs_node=True)
def lost_data_directory(site: Site) -> None:
    """The purge deletes the packs of objects that were written after the snapshot."""
    site.fill(f"data/{number}" for number in range(1000 * site.size))
    site.command("drive snapshot set", "--interval 1s", is_done=lambda: site.node.erasure()["snapshots"]["lag_seconds"] == 0)
    site.command("drive snapshot set", "--interval 1d")
    del site.results["`drive snapshot set`"]
    for path in names(site, "/data/large-"):
        site("", f"PUT {path}", random.randbytes(5 * MIB))
    site.node.kill()
    shutil.rmtree(site.node.root / "data")
    site.recovery("drive snapshot restore", *site.node.options[site.node.options.index("--data-dir") :])
    until("the files are found", lambda: site.node.erasure()["orphan_bytes"], interval=1)
    site.command("drive purge", "--yes", is_done=lambda: not site.node.erasure()["orphan_bytes"])


class SingleCalls(Store):
    """Sends the calls of `operations.py` through a site."""

    def __init__(self, site: Site) -> None:
        super().__init__(site.node, site.peers, 0)
        self.site = site

    def __call__(self, name: str, request: str, body: Body = b"", status: int = 200, user: tuple[str, str] = ROOT, **headers: str) -> Response:
        # Unnamed calls also go through the gateway, because a later call may ask it about them.
        response = self.site(name or "unnamed", request, body, status, user, **headers)
        self.site.results.pop("unnamed", None)
        return response


def single_calls(site: Site) -> None:
    store = SingleCalls(site)
    for calls in operations_calls.SCENARIOS:
        calls(store)


def single_commands(site: Site) -> None:
    """Shows the requests that a command adds to the call that it needs."""
    site.file("policy.json", POLICY)
    site.fill(["data/key"])
    site.declare(users=[{"name": "ann"}], keys=[{"access-key": "ann-key", "secret": TENANT[1], "user": "ann"}])
    site("", "PUT sites/away", site.peers.site)
    lines = f"""
        stat: data/key | share: data/key | whoami | version: --server | health | clock status | cluster status | cluster token | cluster upgrade
        bucket create: new | bucket compression: new lz4 | bucket versioning: new enable | bucket snapshot create: new first
        bucket snapshot schedule: new --every 1d --keep 2 | bucket grant: new --user ann --read-only | bucket revoke: new --user ann
        quota set: --bucket new --objects 9 | quota get: --bucket new | quota unset: --bucket new
        tenant create: acme | tenant suspend: acme | tenant resume: acme | idp ls
        user create: bob --bucket new --read-write --create-key | user disable: bob | user enable: bob | user self-service: bob on | user delete: bob
        group create: staff | group disable: staff | group enable: staff | group delete: staff
        policy put: new policy.json | policy get: new | policy attach: new --user ann | policy detach: new --user ann | policy delete: new
        policy allow: s3:GetObject data/key --user ann | access-key create: --user ann | access-key token
        access-key disable: ann-key | access-key enable: ann-key | access-key rotate: ann-key | access-key delete: ann-key
        target add: hook --url {site.peers.url} | target test: hook | target delete: hook | site test: away
        replication add: new --to away:data | replication resync: new | replication dismiss: new | replication remove: new --to away:data | site delete: away
    """
    for line in re.split(r"\s*[|\n]\s*", lines.strip()):
        name, _, arguments = line.partition(": ")
        site.command(name, arguments)


SCENARIOS["single_commands"] = Scenario(single_commands, (1,), "command")
SCENARIOS["single_calls"] = Scenario(single_calls, (1,), "call", drives=3)
