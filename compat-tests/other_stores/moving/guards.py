"""What a move refuses, keeps and hides. Each test has its own MinIO and minikv.

  PYTHONPATH=compat-tests python -m other_stores.moving.guards MINIKV [TEST...]

Requires boto3, and minio, mc and openssl in PATH. `sweep_pauses_before_the_disks_fill` runs only if it is named, and needs root.
"""

import hashlib
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import requests
from botocore.auth import S3SigV4Auth  # type: ignore[import-untyped]
from botocore.awsrequest import AWSRequest  # type: ignore[import-untyped]
from botocore.credentials import Credentials  # type: ignore[import-untyped]

from faults.accidents.disk import execute
from harness import HOST, Process, free_port, until
from other_stores.moving.application import MIB, Unavailable, ask
from other_stores.moving.lab import DELETING, KEY, SECRET, Lab, client, history, move_pass, started

TESTS: list[Callable[[Lab], None]] = []
LARGE = os.urandom(9 * MIB)


def test(function: Callable[[Lab], None]) -> Callable[[Lab], None]:
    TESTS.append(function)
    return function


def status(call: Callable[..., Any], key: str | None = None, **arguments: Any) -> int:
    try:
        return ask(call, Bucket="box", **({"Key": key} if key else {}), **arguments)[0]
    except Unavailable:
        return 503


def fill(lab: Lab, *keys: str, **options: Any) -> None:
    lab.old.create_bucket(Bucket="box", **options)
    for key in keys:
        lab.old.put_object(Bucket="box", Key=key, Body=LARGE if key == "large" else key.encode())


def names(s3: Any) -> list[str]:
    return [line["Key"] for line in s3.list_objects_v2(Bucket="box").get("Contents", [])]


def add_user(lab: Lab, user: str, statements: Sequence[object]) -> None:
    (lab.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    lab.mc("admin", "user", "add", "old", user, SECRET)
    lab.mc("admin", "policy", "create", "old", user, "policy.json")
    lab.mc("admin", "policy", "attach", "old", user, "--user", user)


def make_certificate(certificate: Path, key: Path) -> None:
    subject = ["-subj", "/CN=test", "-addext", f"subjectAltName=IP:{HOST}"]
    execute("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, "-keyout", str(key), "-out", str(certificate))


def start_without_sweep(lab: Lab, *arguments: str) -> None:
    """A quota makes the sweep give up, so that keys move only when requests need them."""
    lab.new.create_bucket(Bucket="box")
    lab.server.command("quota", "set", "--bucket", "box", "--bytes", "0")
    lab.start_move(*arguments)
    lab.given_up()
    lab.server.command("quota", "unset", "--bucket", "box")


@test
def source_is_kept_until_its_deletion_is_confirmed(lab: Lab) -> None:
    fill(lab, "gone", "kept", "replaced")
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 30}}
    lab.old.put_bucket_lifecycle_configuration(Bucket="box", LifecycleConfiguration={"Rules": [rule]})
    before = history(lab.old, "box")
    assert lab.run("--delete-source").returncode == 2
    assert lab.run("--dry-run", "--delete-source").returncode == 0
    assert "box" not in [bucket["Name"] for bucket in lab.new.list_buckets()["Buckets"]]
    lab.start_move()
    assert not lab.finished()["directories"]
    assert history(lab.new, "box") == before
    lab.front.delete_object(Bucket="box", Key="gone")
    lab.front.put_object(Bucket="box", Key="replaced", Body=b"new")
    assert history(lab.old, "box") == before
    assert [s3.get_bucket_lifecycle_configuration(Bucket="box")["Rules"][0]["Status"] for s3 in (lab.old, lab.new)] == ["Disabled", "Enabled"]
    # A client that has found the private port.
    lab.old.put_object(Bucket="box", Key="kept", Body=b"stray")
    lab.start_move(*DELETING)
    assert "box/kept: it has versions that minikv did not get" in lab.given_up()
    assert (names(lab.old), names(lab.front)) == (["kept"], ["kept", "replaced"])
    assert lab.stop_move() == 1
    done = subprocess.run(lab.import_line("--preserve", "--delete"), env=lab.server.environment, capture_output=True, text=True, check=False)
    assert done.returncode == 5 and "was moved here" in done.stderr, done


@test
def unmoved_keys_are_never_reported_as_absent(lab: Lab) -> None:
    fill(lab, "moved", "unmoved", "large")
    start_without_sweep(lab)
    assert lab.front.get_object(Bucket="box", Key="large", Range="bytes=5-9")["Body"].read() == LARGE[5:10]
    assert [status(lab.front.get_object, "moved"), status(lab.front.delete_bucket)] == [200, 409]
    # minikv's own ports know only what has been moved.
    assert [status(lab.new.get_object, key) for key in ["moved", "unmoved", "large"]] == [200, 503, 503]
    assert [status(lab.new.list_objects_v2), status(lab.new.delete_object, "unmoved"), status(lab.new.delete_bucket)] == [503] * 3
    for path in ["box", "box/unmoved"]:
        assert requests.get(f"http://{lab.server.http}/kv/v1/{path}", auth=(KEY, SECRET), timeout=30).status_code == 503
    claim = move_pass(1000, moved=[hashlib.sha256(b"box/unmoved").hexdigest()[:32]])
    assert requests.delete(f"http://{lab.server.http}/kv/v1/box/unmoved", headers=claim, auth=(KEY, SECRET), timeout=30).status_code == 503
    values = requests.post(f"http://{lab.server.http}/kv/v1/_get", json={"keys": ["demo/other", "box/unmoved"]}, auth=(KEY, SECRET), timeout=30)
    assert "being moved" in values.text, values.text
    backup = lab.server.run("backup", "--allow-unencrypted", str(lab.home / "backup"))
    assert backup.returncode != 0 and "being moved" in backup.stderr, backup
    lab.minio.kill()
    lab.start_move()
    assert [status(lab.front.get_object, key) for key in ["moved", "unmoved", "absent"]] == [200, 503, 503]
    assert status(lab.front.list_objects_v2) == 503
    lab.start_minio()
    lab.finished()
    assert names(lab.new) == ["large", "moved", "unmoved"]


@test
def another_minio_is_not_taken_for_the_source(lab: Lab) -> None:
    fill(lab, "unmoved")
    start_without_sweep(lab)
    lab.swap_minio()
    lab.old.create_bucket(Bucket="box")
    lab.old.put_object(Bucket="box", Key="large", Body=LARGE)
    for _ in ["while the command runs", "after its restart"]:
        assert [status(lab.front.get_object, key) for key in ["unmoved", "unmoved", "large"]] == [503] * 3
        assert [status(lab.front.put_object, "unmoved"), status(lab.front.list_objects_v2), status(lab.front.delete_bucket)] == [503] * 3
        lab.start_move(*DELETING)
    until("the command says why", lambda: "began with another MinIO" in lab.output(), 30)
    lab.swap_minio()
    assert lab.finished()["directories"] and names(lab.new) == ["unmoved"]
    lab.swap_minio()
    lab.old.delete_object(Bucket="box", Key="large")
    lab.start_move(*DELETING)
    until("the command has ended", lambda: lab.result() or "began with another MinIO" in lab.output(), 30)
    assert not lab.result() and lab.stop_move() == 1


@test
def bare_404_does_not_prove_that_a_key_is_absent(lab: Lab) -> None:
    fill(lab, "a")
    lab.intercept(lambda method, target: (404, b"") if (method, target) == ("HEAD", "/box/a") else None)
    start_without_sweep(lab)
    assert [status(lab.front.get_object, key) for key in ["a", "absent"]] == [200, 404]


@test
def sweep_ends_if_minio_ignores_deletions(lab: Lab) -> None:
    fill(lab, "a")
    lab.intercept(lambda method, _: (200, b"<DeleteResult/>") if method == "POST" else None)
    lab.start_move(*DELETING)
    result = lab.finished(30)
    assert (result["remaining"], result["directories"]) == (["box/a: moved, but MinIO still lists it after deleting it"], []), result


@test
def listing_waits_until_minio_is_silent(lab: Lab) -> None:
    fill(lab, "a")
    lab.server.environment["MINIKV_OUTBOUND_TIMEOUT_SECONDS"] = "5"
    proxy = lab.intercept()
    start_without_sweep(lab)
    proxy.listing_seconds = 27
    assert names(lab.front) == ["a"]
    lab.minio.freeze()
    url = lab.front.generate_presigned_url("list_objects_v2", {"Bucket": "box"})
    assert requests.get(url, timeout=50).status_code == 503


@test
def only_the_copies_of_the_move_are_discarded(lab: Lab) -> None:
    fill(lab, "early")
    lab.old.put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    newest = [lab.old.put_object(Bucket="box", Key="half", Body=body)["VersionId"] for body in [b"old", b"new"]][-1]
    lab.new.create_bucket(Bucket="box")

    def rule(_: str, target: str) -> tuple[int, bytes] | None:
        # By this request, the command has found minikv's bucket empty.
        if "?uploads" in target:
            lab.new.put_object(Bucket="box", Key="early", Body=b"of a client")
        return (403, b"") if newest in target else None

    lab.intercept(rule)
    lab.start_move()
    assert "box/early: not moved: the copy differs: minikv has a version that the move did not write" in lab.given_up()
    url = lab.new.generate_presigned_url("get_object", {"Bucket": "box", "Key": "early"})
    assert requests.get(url, headers=move_pass(), timeout=30).content == b"of a client"
    lab.start_move("--exclude", "box/early", "--exclude", "box/half")
    assert lab.finished()["remaining"]
    assert names(lab.new) == ["early"], "the old version of an excluded key has become current"


@test
def history_is_listed_only_if_its_copy_was_interrupted(lab: Lab) -> None:
    def listings() -> int:
        lines = requests.get(f"http://{lab.server.http}/metrics", auth=(KEY, SECRET), timeout=30).text.splitlines()
        return sum(int(line.split()[-1]) for line in lines if line.startswith('minikv_s3_requests_total{api="ListObjectVersions"'))

    fill(lab)
    lab.old.put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    keys = [*(f"key-{number}" for number in range(20)), "half"]
    newest = [lab.old.put_object(Bucket="box", Key=key, Body=body)["VersionId"] for body in [b"old", b"new"] for key in keys][-1]
    proxy = lab.intercept(lambda _, target: (403, b"") if newest in target else None)
    lab.start_move()
    assert "box/half: not moved" in lab.given_up() and 0 < listings() < len(keys)
    proxy.rule = lambda *_: None
    lab.start_move()
    lab.finished()
    assert history(lab.new, "box") == history(lab.old, "box")


@test
def finished_move_leaves_no_records_of_keys(lab: Lab) -> None:
    keys = [f"key-{number}" for number in range(40)]
    fill(lab, *keys, "left")
    for flags, remaining in [(["--exclude=box/left"], [*sorted(keys), "left"]), (["--exclude=box/left", *DELETING], ["left"])]:
        lab.start_move(*flags)
        assert lab.finished()["remaining"] == ["box/left: excluded"]
        assert sorted(lab.list_records().json()) == ["buckets/box", "run"]
        assert names(lab.old) == remaining
        lab.front.delete_object(Bucket="box", Key=keys.pop())
        assert names(lab.front) == sorted(keys)


@test
def later_deletion_can_exclude_more_keys(lab: Lab) -> None:
    fill(lab, *(f"{folder}/{number}" for folder in ["drop", "keep"] for number in range(40)))
    lab.start_move()
    lab.finished()
    lab.start_move(*DELETING, "--exclude=box/keep/")
    lab.finished()
    assert names(lab.old) == sorted(f"keep/{number}" for number in range(40))


@test
def status_shows_an_unfinished_move(lab: Lab) -> None:
    def shows(state: str | None) -> None:
        until(f"the move is {state}", lambda: lab.server.command("status")["summary"].get("move", {}).get("state") == state, 30)

    fill(lab, "a")
    shows(None)
    start_without_sweep(lab)
    shows("stalled")
    assert "the move from MinIO has stalled" in lab.server.run("status").stdout
    may_read = threading.Event()
    lab.intercept(lambda _, target: None if not target.startswith("/box/a") or may_read.wait(60) else (503, b""))
    lab.start_move()
    until("it shows the progress", lambda: "move      running; 0 of 1 versions moved" in lab.server.run("status").stdout, 30)
    may_read.set()
    lab.finished()
    shows(None)


@test
def token_expires_and_the_stages_are_audited(lab: Lab) -> None:
    fill(lab, "a")
    lab.start_move()
    lab.finished()
    assert [lab.list_records(age).status_code for age in [0, 1000]] == [200, 403]
    url = lab.new.generate_presigned_url("put_object", {"Bucket": "box", "Key": "a"})
    assert requests.put(url, b"0", headers=move_pass(1000, client=[f"{HOST}:1", False], is_probe=True), timeout=30).status_code == 403

    def is_audited(*filters: str) -> bool:
        return '"eventName"' in lab.server.run("audit", "search", "--json", *filters).stdout

    until("the trail has the stages", lambda: is_audited("--action", "UpdateMove", "--bucket", "box", "--user", KEY), 30)
    until("the trail has the expired token", lambda: is_audited("--outcome", "refused", "--key", "move"), 30)


@test
def tags_are_requested_only_for_versions_that_have_them(lab: Lab) -> None:
    fill(lab, "plain", "tagged")
    tags = [{"Key": "t", "Value": "red"}]
    lab.old.put_object_tagging(Bucket="box", Key="tagged", Tagging={"TagSet": tags})
    # MinIO's listing omits the tags for this user.
    statements = [{"Effect": "Allow", "Action": ["admin:*"]}] + [
        {"Effect": effect, "Action": [action], "Resource": ["arn:aws:s3:::*"]} for effect, action in [("Allow", "s3:*"), ("Deny", "s3:GetObjectTagging")]
    ]
    add_user(lab, "ann", statements)
    proxy = lab.intercept()
    lab.start_move(*DELETING, "--from-access-key", "ann", "--from-secret-key", SECRET)
    assert "box/tagged: not moved" in lab.given_up()
    lab.start_move(*DELETING)
    lab.finished()
    assert lab.new.get_object_tagging(Bucket="box", Key="tagged")["TagSet"] == tags
    assert not [target for target in proxy.targets if target.startswith("/box/plain") and "tagging" in target]


@test
def policies_see_the_client_and_are_checked_first(lab: Lab) -> None:
    fill(lab, "open/a", "secret/a", "large", "tagged")
    for key in ["large", "tagged"]:
        lab.old.put_object_tagging(Bucket="box", Key=key, Tagging={"TagSet": [{"Key": "t", "Value": "red"}]})
    read = {"Effect": "Allow", "Action": ["s3:GetObject"]}
    policies = {
        "ann": [read | {"Resource": ["arn:aws:s3:::box/open/*", "arn:aws:s3:::box/large"], "Condition": {"Bool": {"aws:SecureTransport": "true"}}}],
        "bob": [read | {"Resource": ["arn:aws:s3:::box/*"], "Condition": {"StringEquals": {"s3:ExistingObjectTag/t": "red"}}}],
        "cyd": [read | {"Resource": ["arn:aws:s3:::box/*"], "Condition": {"IpAddress": {"aws:SourceIp": "127.0.0.9/32"}}}],
    }
    for user, statements in policies.items():
        add_user(lab, user, statements)
    cert, key_file = str(lab.home / "cert.pem"), str(lab.home / "key.pem")
    make_certificate(Path(cert), Path(key_file))
    start_without_sweep(lab, "--iam", "--tls-cert", cert, "--tls-key", key_file)
    ann, bob, cyd = (client(f"https://{lab.address}", user, verify=cert) for user in policies)
    denied = [status(ann.get_object, "secret/a"), status(ann.put_object, "secret/a", Body=LARGE), status(ann.list_objects_v2), status(cyd.get_object, "secret/a")]
    assert denied == [403] * 4, denied
    forged = {"x-minikv-move": json.dumps({"token": "x", "client": ["127.0.0.9:1", True], "moved": [], "is_probe": False, "omits_entries": False})}
    url = cyd.generate_presigned_url("get_object", {"Bucket": "box", "Key": "secret/a"})
    assert requests.get(url, headers=forged | {"x-forwarded-for": "127.0.0.9"}, verify=cert, timeout=30).status_code == 403
    for address in [f"https://{lab.address}", f"http://{lab.server.s3}"]:
        assert requests.post(f"{address}/_minikv/move", headers=forged, json={}, verify=cert, timeout=30).status_code >= 400
    assert status(lab.new.get_object, "secret/a") == 503, "a denied request has moved the key"
    assert "TagCount" not in ann.get_object(Bucket="box", Key="large", Range="bytes=0-0")
    assert [status(ann.get_object, "open/a"), status(bob.get_object, "tagged"), status(bob.get_object, "open/a")] == [200, 200, 403]
    execute("curl", "--fail", "--silent", "--interface", "127.0.0.9", "--cacert", cert, url)


@test
def listings_show_the_metadata_that_minikv_shows(lab: Lab) -> None:
    fill(lab, ObjectLockEnabledForBucket=True)
    # The long keys take several rounds.
    for key in ["open/a", "open/moved", "red", "secret", *(f"long/{'é' * 100}/{'ü' * 100}/{number}" for number in range(30))]:
        for body in ["old", "new"]:
            tags = f"t={'red' if key == 'red' else body}&a=b%20c"
            lab.old.put_object(Bucket="box", Key=key, Body=body, Metadata={"who": body}, CacheControl="no-cache", Tagging=tags, ObjectLockLegalHoldStatus="ON")
    lab.old.delete_object(Bucket="box", Key="secret")
    grants = [("s3:ListBucket", ""), ("s3:ListBucketVersions", ""), ("s3:GetObject", "/open/*"), ("s3:GetObjectTagging", "/long/*1")]
    statements: list[object] = [{"Effect": "Allow", "Action": [action], "Resource": [f"arn:aws:s3:::box{keys}"]} for action, keys in grants]
    if_red = {"StringEquals": {"s3:ExistingObjectTag/t": "red"}}
    add_user(lab, "ann", [*statements, {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::box/*"], "Condition": if_red}])

    def listing(address: str, user: str, kind: str) -> list[tuple[str | None, ...]]:
        request = AWSRequest("GET", f"http://{address}/box?{kind}&metadata=true")
        S3SigV4Auth(Credentials(user, SECRET), "s3", "us-east-1").add_auth(request)
        response = requests.get(request.url, headers=dict(request.headers), timeout=60)
        assert response.status_code == 200, response.text
        lines = [line for line in ElementTree.fromstring(response.content) if line.findtext("{*}Key")]
        return [(line.findtext("{*}Key"), *sorted(f"{it.tag.partition('}')[2]}={it.text}" for it in line.iter() if "Checksum" not in it.tag)) for line in lines]

    start_without_sweep(lab, "--iam")
    lab.front.get_object(Bucket="box", Key="open/moved")
    cases = [(user, kind) for user in [KEY, "ann"] for kind in ["list-type=2", "versions="]]
    merged = [listing(lab.address, *case) for case in cases]
    assert [line[0] for line in merged[2] if "X-Amz-Meta-Who=new" in line] == ["open/a", "open/moved", "red"], merged[2]
    lab.start_move()
    lab.finished()
    for case, lines in zip(cases, merged, strict=True):
        for line, expected in zip(lines, listing(lab.server.s3, *case), strict=True):
            assert line == expected, (case, set(line) ^ set(expected))


@test
def unusual_requests_find_their_keys(lab: Lab) -> None:
    fill(lab, "a/ /b", "drop", "large")
    statement = {"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": ["s3:PutObject"], "Resource": ["arn:aws:s3:::box/drop"]}
    lab.old.put_bucket_policy(Bucket="box", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    start_without_sweep(lab)
    assert [status(lab.front.get_object, key) for key in ["a/ /b", "a//b", "/drop"]] == [200, 404, 404]
    assert requests.put(f"http://{lab.address}/box/drop", LARGE, timeout=30).status_code == 200
    url = lab.front.generate_presigned_url("get_object", {"Bucket": "box", "Key": "large", "ResponseContentType": "a/b"})
    assert requests.get(url, timeout=30).headers["content-type"] == "a/b"
    assert requests.get(url, headers={"x-pad": "p" * 7950}, timeout=30).status_code == 200
    lab.front.copy_object(Bucket="box", Key="copy", CopySource="box/large")
    assert all(lab.new.get_object(Bucket="box", Key=key)["Body"].read() == LARGE for key in ["drop", "copy"])


@test
def server_that_does_not_fsync_is_refused(lab: Lab) -> None:
    fill(lab, "a")
    lab.server.stop()
    lab.server.environment["MINIKV_FSYNC"] = "interval"
    lab.start_minikv()
    done = lab.run(*DELETING)
    assert done.returncode == 5 and "fsync = always" in done.stderr, done


@test
def locks_are_kept_exactly(lab: Lab) -> None:
    fill(lab, "free", ObjectLockEnabledForBucket=True)
    later = (datetime.now(UTC) + timedelta(days=2)).replace(microsecond=0)
    for mode in ["GOVERNANCE", "COMPLIANCE"]:
        lab.old.put_object(Bucket="box", Key=mode, Body=b"x", ObjectLockMode=mode, ObjectLockRetainUntilDate=later)
    lab.old.put_object(Bucket="box", Key="held", Body=b"x", ObjectLockLegalHoldStatus="ON")
    default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 9}}}
    lab.old.put_object_lock_configuration(Bucket="box", ObjectLockConfiguration=default)
    lab.start_move(*DELETING)
    result = lab.finished()
    assert names(lab.old) == ["COMPLIANCE"] and not result["directories"] and "compliance lock" in result["remaining"][0], result
    lab.front.put_object(Bucket="box", Key="new", Body=b"x")
    heads = {key: lab.new.head_object(Bucket="box", Key=key) for key in names(lab.new)}
    modes = {key: head.get("ObjectLockMode") for key, head in heads.items()}
    assert modes == {"COMPLIANCE": "COMPLIANCE", "GOVERNANCE": "GOVERNANCE", "free": None, "held": None, "new": "COMPLIANCE"}, modes
    assert (heads["GOVERNANCE"]["ObjectLockRetainUntilDate"], heads["held"]["ObjectLockLegalHoldStatus"]) == (later, "ON")


@test
def obstacles_are_named_before_anything_changes(lab: Lab) -> None:
    fill(lab, "a", "a/hidden", "left/b", "line\nbreak", "folder/")
    lab.old.create_multipart_upload(Bucket="box", Key="open")
    done = lab.run(*DELETING)
    assert done.returncode == 5 and "box/open" in done.stderr, done
    flags = [*DELETING, "--exclude-uploads", "--exclude", "box/left/"]
    assert lab.run(*flags, "--exclude", "typo/left/").returncode == 2
    done = lab.run(*flags, "--allow-expiry", "--dry-run")
    assert done.returncode == 2 and "--allow-expiry" in done.stderr, done
    lab.new.create_bucket(Bucket="box")
    lab.new.put_object(Bucket="box", Key="a", Body=b"from an earlier import")
    done = lab.run(*flags)
    assert done.returncode == 5 and "already has objects" in done.stderr, done
    lab.new.delete_object(Bucket="box", Key="a")
    lab.start_move(*flags)
    result = lab.finished()
    assert (result["remaining"], result["directories"]) == (["box/left/b: excluded"], []), result
    assert (names(lab.old), names(lab.new)) == (["left/b"], ["a", "a/hidden", "folder/", "line\nbreak"])


@test
def slow_check_precedes_the_move_but_need_not_delay_clients(lab: Lab) -> None:
    fill(lab, "a")
    line = b"<Version><Key>huge</Key><VersionId>null</VersionId><Size>1000000000000000</Size></Version>"
    has_huge_key, may_list = True, threading.Event()

    def rule(_: str, target: str) -> tuple[int, bytes] | None:
        if "metadata=true" not in target:
            return None
        may_list.wait(60)
        return (200, b"<ListVersionsResult>" + line + b"</ListVersionsResult>") if has_huge_key else None

    def launch_and_see_it_check(*flags: str) -> Process:
        may_list.clear()
        mover = lab.launch_move(*flags)
        until("the command reacts", lambda: "clients have no service" in lab.output() or "Serving clients" in lab.output(), 60)
        assert "Serving clients" not in lab.output()
        may_list.set()
        return mover

    lab.intercept(rule)
    assert launch_and_see_it_check().wait(60) == 5
    # A dry run counts only for its options, and only until another one fails.
    assert lab.run(*DELETING, "--dry-run", "--exclude=box/huge").returncode == 0
    assert launch_and_see_it_check(*DELETING).wait(60) == 5 and "box/huge" in lab.output()
    has_huge_key = False
    assert lab.run(*DELETING, "--dry-run").returncode == 0
    has_huge_key = True
    assert lab.run(*DELETING, "--dry-run").returncode == 5
    assert launch_and_see_it_check(*DELETING).wait(60) == 5
    assert "box" not in [bucket["Name"] for bucket in lab.new.list_buckets()["Buckets"]]
    has_huge_key = False
    assert lab.run(*DELETING, "--dry-run").returncode == 0
    may_list.clear()
    lab.start_move(*DELETING)
    assert status(lab.front.get_object, "a") == 200 and '"type":"check"' not in lab.output()
    may_list.set()
    assert lab.finished()["directories"] and sorted(lab.list_records().json()) == ["buckets/box", "run"]


@test
def objects_with_a_clients_key_are_refused(lab: Lab) -> None:
    fill(lab, "a")
    certificates = lab.home / ".minio/certs"
    lab.minio.kill()
    make_certificate(certificates / "public.crt", certificates / "private.key")
    with Process(["minio", "server", "--address", lab.source, f"{lab.home}/d{{1...4}}"], lab.home / "tls.log", lab.environment | {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}):
        secure = client(f"https://{lab.source}", verify=str(certificates / "public.crt"))
        until("MinIO stores the objects", lambda: all(status(secure.put_object, key, SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32) == 200 for key in ["secret", "a/hidden"]), 60)
    shutil.rmtree(certificates)
    lab.start_minio()
    for excluded, named in [("box/a/", "box/secret"), ("box/secret", "box/a/hidden")]:
        done = lab.run(*DELETING, "--exclude", excluded)
        assert done.returncode == 5 and "SSE-C" in done.stderr and named in done.stderr, done


@test
def hidden_objects_are_moved_while_minio_keeps_its_data(lab: Lab) -> None:
    keys = ["a", "a/b", "a/b/c", "a/deep/er", "a/folder/"]
    fill(lab, *keys)
    assert names(lab.old) == ["a"]
    start_without_sweep(lab)
    assert [status(lab.front.delete_object, "a"), status(lab.front.delete_bucket)] == [204, 409]
    lab.start_move()
    assert lab.finished()["drives_searched"] and names(lab.new) == keys[1:]
    assert all(lab.new.get_object(Bucket="box", Key=key)["Body"].read() == key.encode() for key in keys[1:])
    lab.front.delete_object(Bucket="box", Key="a/b")
    lab.start_move(*DELETING)
    assert lab.finished()["directories"] and names(lab.new) == keys[2:]


@test
def hidden_objects_keep_their_history(lab: Lab) -> None:
    fill(lab)
    lab.old.put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    keys, before = ["a/b/written", "a/b", "c/deleted", "d/read", "e/untouched", "a", "c", "d", "e"], set()
    for key in keys:
        for body in [b"old", b"new"]:
            lab.old.put_object(Bucket="box", Key=key, Body=body)
        if key == "c/deleted":
            lab.old.delete_object(Bucket="box", Key=key)
        before |= set(history(lab.old, "box"))
    done = lab.run()
    assert done.returncode == 5 and "does not list the versions of box/" in done.stderr, done
    start_without_sweep(lab, *DELETING)
    oldest = min((line for line in before if line[0] == "d/read"), key=lambda line: line[2])[1]
    assert lab.front.get_object(Bucket="box", Key="d/read", VersionId=oldest)["Body"].read() == b"old"
    assert [status(lab.front.put_object, "a/b/written"), status(lab.front.put_object, "c/deleted")] == [200, 200]
    lab.start_move(*DELETING)
    assert lab.finished()["directories"] and len(before) == 19 and before < set(history(lab.new, "box"))


@test
def object_that_stays_hidden_is_reported(lab: Lab) -> None:
    fill(lab, "a/b", ObjectLockEnabledForBucket=True)
    assert lab.run(*DELETING, "--dry-run").returncode == 0
    lab.old.put_object(Bucket="box", Key="a", Body=b"x", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=datetime.now(UTC) + timedelta(days=1))
    lab.start_move(*DELETING)
    assert "does not list the versions of box/a/b" in lab.given_up()
    assert [status(lab.front.put_object, "a/b"), status(lab.front.get_object, "a/b"), status(lab.new.get_object, "a/b")] == [503, 200, 503]
    assert lab.stop_move() == 5


@test
def object_hidden_by_one_that_minio_keeps_is_reported(lab: Lab) -> None:
    fill(lab)
    lab.old.put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    for key in ["a/b", "a"]:
        lab.old.put_object(Bucket="box", Key=key)
    lab.intercept(lambda method, _: (200, b"<DeleteResult><Error><Key>a</Key></Error></DeleteResult>") if method == "POST" else None)
    lab.start_move(*DELETING)
    assert "box/a/b: MinIO does not list its versions" in lab.given_up()
    assert status(lab.front.get_object, "a/b") == 200 and lab.stop_move() == 1


@test
def empty_listing_does_not_prove_that_minio_is_empty(lab: Lab) -> None:
    fill(lab, "a")
    # MinIO does this if the first 1,000 keys have pending deletions.
    lab.intercept(lambda _, target: (200, b"<ListVersionsResult/>") if "metadata=true" in target else None)
    lab.start_move(*DELETING)
    assert lab.finished()["directories"] and (names(lab.old), names(lab.new)) == ([], ["a"])


@test
def drives_that_cannot_be_searched_are_reported(lab: Lab) -> None:
    fill(lab, "a", "a/b")
    info = {"deploymentID": "id", "servers": [{"drives": [{"endpoint": "/d1", "path": str(lab.home / "d1"), "uuid": "of another machine"}]}]}
    lab.intercept(lambda _, target: (200, json.dumps(info).encode()) if target.endswith("/v3/info") else None)
    lab.start_move()
    assert not lab.finished()["drives_searched"] and "cannot read MinIO's drives" in lab.output()
    lab.old.delete_object(Bucket="box", Key="a/b")
    lab.start_move(*DELETING)
    assert not lab.finished()["directories"] and not names(lab.old)


@test
def partly_deleted_key_can_be_deleted_later(lab: Lab) -> None:
    fill(lab)
    lab.old.put_bucket_versioning(Bucket="box", VersioningConfiguration={"Status": "Enabled"})
    older = [lab.old.put_object(Bucket="box", Key="a")["VersionId"] for _ in range(3)][:2]

    def rule(method: str, _: str) -> tuple[int, bytes] | None:
        if method != "POST":
            return None
        while older:
            lab.old.delete_object(Bucket="box", Key="a", VersionId=older.pop())
        return 200, b"<DeleteResult><Error><Key>a</Key><Message>no</Message></Error></DeleteResult>"

    proxy = lab.intercept(rule)
    lab.start_move(*DELETING)
    assert lab.finished()["remaining"] == ["box/a: moved, but MinIO does not delete it: no"]
    proxy.rule = lambda *_: None
    lab.start_move(*DELETING)
    assert lab.finished()["directories"] and len(history(lab.new, "box")) == 3


@test
def bucket_that_ends_during_a_takeover_is_not_copied_again(lab: Lab) -> None:
    fill(lab, "gone", "last")
    may_read, has_read_stages, may_take_over = (threading.Event() for _ in range(3))
    lab.intercept(lambda _, target: None if not target.startswith("/box/last") or may_read.wait(60) else (503, b""))
    lab.start_move()
    lab.front.delete_object(Bucket="box", Key="gone")
    first, lab.mover, lab.address = lab.mover, None, f"{HOST}:{free_port()}"
    assert first

    def rule(_: str, target: str) -> None:
        if target.partition("?")[0] == "/":
            has_read_stages.set()
            may_take_over.wait(60)

    with first:
        lab.intercept(rule)
        second = lab.launch_move()
        assert has_read_stages.wait(60)
        second.send_signal(signal.SIGSTOP)
        may_read.set()
        until("the first command has finished", lambda: sorted(lab.list_records().json()) == ["buckets/box", "run"], 60)
        may_take_over.set()
        second.send_signal(signal.SIGCONT)
        lab.finished()
    assert names(lab.new) == ["last"]


@test
def nothing_is_deleted_while_a_drive_is_missing(lab: Lab) -> None:
    fill(lab, "a")
    lab.server.stop()
    (lab.home / "d4/.minikv").rename(lab.home / "d4/.away")
    lab.start_minikv()
    lab.start_move(*DELETING)
    until("the command waits", lambda: "nothing is deleted from MinIO" in lab.output(), 60)
    assert names(lab.old) == names(lab.front) == ["a"]


def sweep_pauses_before_the_disks_fill(lab: Lab) -> None:
    fill(lab)
    while (usage := shutil.disk_usage(lab.disks[0].path)).used < 0.75 * usage.total:
        lab.old.put_object(Bucket="box", Key=os.urandom(4).hex(), Body=LARGE[: 3 * MIB])
    before = history(lab.old, "box")
    done = lab.run()
    assert done.returncode == 5 and "without --delete-source" in done.stderr, done
    lab.start_move(*DELETING)
    until("the sweep has paused", lambda: "the move is paused" in lab.output(), 120)
    assert [status(lab.front.get_object, before[-1][0]), status(lab.front.put_object, "new", Body=LARGE), status(lab.front.delete_object, "new")] == [200, 200, 204]
    assert lab.finished(300)["directories"] and history(lab.new, "box") == before


@test
def moved_versions_cause_no_events(lab: Lab) -> None:
    fill(lab, "old")
    start_without_sweep(lab)
    environment = lab.environment | {"MC_HOST_front": f"http://{KEY}:{SECRET}@{lab.address}"}
    with subprocess.Popen(["mc", "watch", "--json", "front/box"], env=environment, stdout=subprocess.PIPE, text=True) as watcher, ThreadPoolExecutor(1) as pool:
        try:
            assert watcher.stdout
            first = pool.submit(watcher.stdout.readline)
            until("the watcher is listening", lambda: lab.front.put_object(Bucket="box", Key="probe") and first.done(), 30)
            lab.front.get_object(Bucket="box", Key="old")
            lab.front.put_object(Bucket="box", Key="new")
            event = pool.submit(next, (line for line in watcher.stdout if "/probe" not in line))
            assert "/new" in event.result(30), event.result()
        finally:
            watcher.kill()


@test
def second_command_stops_the_first(lab: Lab) -> None:
    fill(lab, "a")
    start_without_sweep(lab)
    first, lab.mover, old_front = lab.mover, None, lab.front
    assert first
    with first:
        lab.address = f"{HOST}:{free_port()}"
        lab.minio.kill()
        lab.start_move()
        assert status(old_front.put_object, "a") == 503
        assert first.wait(30) != 0


def passes(binary: str, function: Callable[[Lab], None]) -> bool:
    began = time.monotonic()
    with started(binary, 512 if function is sweep_pauses_before_the_disks_fill else 0) as lab:
        try:
            lab.start_minikv()
            function(lab)
        except Exception:  # noqa: BLE001
            print(f"FAILED  {function.__name__}\n{traceback.format_exc()}{lab.output()[-2000:] if lab.mover else ''}", flush=True)
            return False
    print(f"ok  {function.__name__} ({time.monotonic() - began:.0f} s)", flush=True)
    return True


def main() -> None:
    binary, *chosen = sys.argv[1:]
    results = [passes(os.path.abspath(binary), function) for function in [globals()[name] for name in chosen] or TESTS]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not (results and all(results)))


if __name__ == "__main__":
    main()
