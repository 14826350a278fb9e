"""A standby takes over with everything that clients had, whatever happened to its follower or its primary."""

import base64
import hashlib
import itertools
import json
import os
import random
import re
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from .cases import case
from .disk import MIB, copy_files, execute
from .lab import Lab, Unsupported
from .node import Node
from .objects import Objects, create_bucket
from .standby import Standby

ACCOUNTS = [f"data/account-{number}" for number in range(8)]
REFUSED = 5


def followed_store(lab: Lab, nodes: int = 1, drives: int = 0) -> tuple[Node, Standby, Objects]:
    lab.use_small_reserves()
    primary, objects = lab.cluster(nodes, drives)[0], Objects()
    objects.write(primary, 20)
    objects.write(primary, 2, 3 * MIB)
    standby = Standby(lab, primary)
    standby.update()
    return primary, standby, objects


def destroy(*nodes: Node) -> None:
    for node in nodes:
        node.kill()
        shutil.rmtree(node.root)


@contextmanager
def transactions(node: Node) -> Iterator[list[int]]:
    """Keeps setting all accounts to the same, growing number. Yields the acknowledged numbers."""
    stop, acknowledged = threading.Event(), list[int]()

    def write() -> None:
        for number in itertools.takewhile(lambda _: not stop.wait(0.05), itertools.count()):
            if node.request("POST", "/kv/v1/_txn", json.dumps({"do": [{"put": key, "value": str(number)} for key in ACCOUNTS]}).encode()).ok:
                acknowledged.append(number)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield acknowledged
        finally:
            stop.set()
            writer.result()


def balance(node: Node) -> int:
    values = {int(node.require("GET", f"/{key}").body) for key in ACCOUNTS}
    assert len(values) == 1, f"a transaction was copied in part: {values}"
    return values.pop()


def allocated_mib(folder: Path) -> int:
    # `du` fails if a file vanishes, but still prints the total.
    return int(subprocess.run(["du", "-sm", folder], capture_output=True, check=False).stdout.split()[0])


def corrupt(folder: Path, content: bytes) -> None:
    found = [(path, at) for path in folder.glob("log/**/*") if path.is_file() and (at := path.read_bytes().find(content[5000:5032])) >= 0]
    assert found, f"the object is not in {folder}"
    for path, at in found:
        with path.open("r+b") as file:
            file.seek(at)
            file.write(bytes(32))


@case(quick=False, cluster={"nodes": 3})
def old_keys_work_after_the_primary_is_destroyed_under_load(lab: Lab, nodes: int = 1) -> None:
    if not shutil.which("aws"):
        raise Unsupported("the AWS CLI is not installed")
    primary, standby, objects = followed_store(lab, nodes)
    primary.command("user", "create", "app", "--policy", "readwrite")
    key = primary.command("access-key", "create", "--user", "app")
    keys = {"AWS_ACCESS_KEY_ID": key["access_key"], "AWS_SECRET_ACCESS_KEY": key["secret_key"], "AWS_EC2_METADATA_DISABLED": "true"}

    def copy(node: Node, *paths: str, body: bytes = b"") -> bytes:
        return subprocess.check_output(["aws", "--endpoint-url", f"http://{node.s3}", "s3", "cp", *paths], input=body, env=lab.environment | keys)

    with transactions(primary) as acknowledged, standby.running(*standby.follow) as follower:
        copy(primary, "-", "s3://data/file", body=(body := os.urandom(9 * MIB)))
        lab.within(60, "a transaction commits", lambda: acknowledged)
        written_ms, oldest = time.time() * 1000, acknowledged[-1]
        lab.within(150, "a later update is complete", lambda: standby.status()["copy_time_ms"] > written_ms)
        destroy(*lab.nodes[:nodes])
        assert "follower" in standby.run("restore", "--promote", "--yes", code=REFUSED)
        follower.terminate()
        assert follower.wait(60) == 0
    promoted = standby.take_over()
    assert copy(promoted, "s3://data/file", "-") == body
    copy(promoted, "-", "s3://data/new", body=b"new")
    assert balance(promoted) >= oldest
    objects.check(promoted)


@case(quick=False)
def versions_encryption_locks_ttls_and_uploads_survive(lab: Lab) -> None:
    lab.environment["MINIKV_SSE_C_OVER_HTTP"] = "true"
    primary, standby, objects = followed_store(lab)
    create_bucket(primary, "locked", retention_days=1)
    execute(lab.binary, "key", "rotate", "--data-dir", primary.root / "data")
    primary.stop()
    primary.start()
    objects.write(primary, 2, MIB, "locked", {"x-amz-server-side-encryption": "AES256"})
    secret, prefix = os.urandom(32), "x-amz-server-side-encryption-customer-"
    sse_c = {f"{prefix}algorithm": "AES256", f"{prefix}key": base64.b64encode(secret).decode(), f"{prefix}key-md5": base64.b64encode(hashlib.md5(secret).digest()).decode()}
    primary.require("PUT", "/data/secret", b"secret", sse_c)
    upload = "/data/parts?uploadId=" + re.findall("<UploadId>(.*?)<", primary.require("POST", "/data/parts?uploads").body.decode())[0]
    etag = primary.require("PUT", f"{upload}&partNumber=1", part := os.urandom(2 * MIB)).headers["etag"]
    primary.require("PUT", "/kv/v1/data/lease?ttl=40s", b"held")
    standby.update()
    lost = primary.require("PUT", "/locked/late", b"lost").headers["x-amz-version-id"]
    destroy(primary)

    promoted = standby.take_over()
    promoted.require("GET", "/data/lease")
    objects.check(promoted)
    assert promoted.request("DELETE", list(objects.contents)[-1]).status == 403
    assert promoted.require("GET", "/data/secret", headers=sse_c).body == b"secret"
    promoted.require("POST", upload, f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>".encode())
    assert promoted.require("GET", "/data/parts").body == part
    assert promoted.require("PUT", "/locked/late", b"new").headers["x-amz-version-id"] != lost
    lab.within(60, "the lease expires", lambda: promoted.request("GET", "/data/lease").status == 404)


@case(quick=False)
def kills_during_updates_and_promotion_leave_a_consistent_copy(lab: Lab) -> None:
    primary, standby, objects = followed_store(lab)
    with transactions(primary) as acknowledged:
        lab.within(60, "a transaction commits", lambda: acknowledged)
        began = time.monotonic()
        standby.update()
        seconds = time.monotonic() - began
        for attempt in range(12):
            primary.require("PUT", "/data/large", os.urandom(MIB))
            with standby.running(*standby.follow, "--once"):
                time.sleep(random.uniform(0, seconds))
                if attempt % 4 == 1:
                    primary.kill()
                    primary.start()
            if attempt == 7:
                oldest = acknowledged[-1]
                standby.update()
        destroy(primary)
    for step in range(12):
        with standby.running("restore", "--promote", "--yes"):
            # The first two seconds are spent looking for the primary.
            time.sleep(2 + 0.02 * 1.5**step)
    promoted = standby.take_over()
    assert balance(promoted) >= oldest
    objects.check(promoted)


@case(quick=False, other_keys={"by": "other keys"}, restored={"by": "backup"}, old_directory={"by": "copy"}, recovered={"by": "recovery"})
def replaced_primary_stops_the_follower_and_erases_nothing(lab: Lab, by: str = "nothing") -> None:
    primary, standby, objects = followed_store(lab, 3 if by == "recovery" else 1)
    data, old = primary.root / "data", primary.snapshot()
    primary.insist("backup", str(lab.home / "vault"))
    objects.write(primary, 10)
    standby.update()
    if by == "recovery":
        destroy(*lab.nodes[1:3])
        primary.insist("cluster", "recover", "--lost", "2,3", "--yes")
        primary.wait_until_ready()
    else:
        destroy(primary)
        if by == "backup":
            execute(lab.binary, "restore", lab.home / "vault", "--data-dir", data)
        elif by == "copy":
            copy_files(old, primary.root)
        primary.start(*(["--root-secret-key", "a-different-secret"] if by == "other keys" else []))
    if by == "copy":
        Objects().write(primary, 300)
    assert "--promote" in standby.run(*standby.follow, code=REFUSED)
    standby.update(code=REFUSED)
    assert "still responds" in standby.run("restore", "--promote", "--yes", code=REFUSED)
    primary.kill()
    objects.check(standby.take_over())


@case(quick=False)
def both_sides_reclaim_space_beside_scheduled_backups(lab: Lab) -> None:
    lab.configure(pack_after_seconds=1)
    primary, standby, objects = followed_store(lab, drives=3)
    limits = {node: allocated_mib(node.root) + 80 for node in (primary, standby.node)}
    for _ in range(10):
        for url in "/data/a", "/data/b":
            objects.contents[url] = os.urandom(8 * MIB)
            primary.require("PUT", url, objects.contents[url])
        with standby.running(*standby.follow, "--once") as follower:
            primary.command("backup", str(lab.home / "vault"), "--every", "1h", "--once", "--keep", "1")
            assert follower.wait(600) == 0
    lab.within(180, "the primary reclaims space", lambda: allocated_mib(primary.root) < limits[primary])
    assert allocated_mib(standby.dir) < limits[standby.node]
    destroy(primary)
    objects.check(standby.take_over())


@case(quick=False)
def full_disk_keeps_the_last_copy_and_following_resumes(lab: Lab) -> None:
    primary, _, objects = followed_store(lab)
    standby = Standby(lab, primary)
    disk = lab.disk(standby.node, 512, path=standby.dir)
    standby.update()
    before, filler = standby.status()["copy_time_ms"], disk.fill(leave=MIB)
    objects.write(primary, 4, 4 * MIB)
    with standby.running(*standby.follow):
        lab.within(60, "the status shows the error", lambda: standby.status()["error"])
        assert standby.status()["copy_time_ms"] == before
        filler.unlink()
        lab.within(150, "the follower catches up", lambda: (status := standby.status())["copy_time_ms"] > before and not status["error"])
    destroy(primary)
    objects.check(standby.take_over())


@case(quick=False)
def damage_on_the_primary_is_reported_and_does_not_spread(lab: Lab) -> None:
    primary, standby, objects = followed_store(lab)
    primary.require("PUT", "/data/damaged", damaged := os.urandom(2 * MIB))
    primary.stop()
    for content in damaged, list(objects.contents.values())[-1]:
        corrupt(primary.root / "data", content)
    primary.start()
    assert "data/damaged" in standby.update(code=1)
    assert "lacks" in primary.run("status").stdout
    destroy(primary)
    assert "--accept-loss" in standby.run("restore", "--promote", "--yes", code=REFUSED)
    standby.run("restore", "--promote", "--yes", "--accept-loss")
    standby.node.start()
    objects.check(standby.node)


@case(quick=False)
def follower_fits_into_128_mib(lab: Lab) -> None:
    primary, _, objects = followed_store(lab)
    objects.write(primary, 3, 64 * MIB)
    lab.memory_mib = 128
    standby = Standby(lab, primary)
    standby.update()
    destroy(primary)
    objects.check(standby.take_over())
