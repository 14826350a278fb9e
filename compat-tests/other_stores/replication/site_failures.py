"""Replicates to a real MinIO and a second minikv that are full, or that reject some versions.

  PYTHONPATH=compat-tests python compat-tests/other_stores/replication/site_failures.py MINIKV [TEST...]

Requires boto3, and minio and mc in PATH. Each test has its own bucket. They mostly wait, so they run at the same time.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest import SkipTest

from boto3.session import Session  # type: ignore[import-untyped]
from botocore.config import Config  # type: ignore[import-untyped]

from harness import Server, free_port, poll, start_minio

KEY, SECRET, MIB = "root-user", "root-password-4711", 1 << 20
# MinIO accepts only ASCII in tags.
BAD_TAG = "city=K%C3%B6ln"


def client(address: str) -> Any:
    config = Config(request_checksum_calculation="when_required", response_checksum_validation="when_required")
    return Session(KEY, SECRET, region_name="us-east-1").client("s3", endpoint_url=f"http://{address}", config=config)


class Stores:
    def __init__(self, stack: ExitStack, binary: str, home: Path) -> None:
        self.stack, self.binary, self.home = stack, binary, home
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home), "MINIKV_ROOT_ACCESS_KEY": KEY, "MINIKV_ROOT_SECRET_KEY": SECRET}
        (home / "secret").write_text(SECRET)
        self.source, self.second, self.minio = self.start("source"), self.start("second"), self.start_minio("minio")

    def start(self, name: str, *arguments: str, is_founder: bool = False) -> Server:
        server = Server(self.binary, self.home, name, self.environment)
        self.stack.callback(server.kill)
        server.start("--data-dir", name, *arguments, *(["--advertise-addr", server.rpc] if is_founder else []))
        return server

    def start_minio(self, name: str, *wrapper: str) -> str:
        address = f"127.0.0.1:{free_port()}"
        variables = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_CI_CD": "1"}
        self.stack.enter_context(start_minio(self.home / name, address, self.environment | variables, wrapper))
        return address

    def mc(self, line: str) -> None:
        alias = {"MC_HOST_minio": f"http://{KEY}:{SECRET}@{self.minio}"}
        with tempfile.TemporaryDirectory() as config:
            subprocess.run(["mc", "-C", config, *line.split()], env=self.environment | alias, cwd=self.home, check=True, stdout=subprocess.DEVNULL)


class Link:
    """A bucket at the source, and one of the same name at a site."""

    def __init__(self, source: Server, site: str, bucket: str, has_lock: bool = False) -> None:
        self.source, self.site, self.bucket, self.here, self.there = source, site, bucket, client(source.s3), client(site)
        for s3 in self.here, self.there:
            s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=has_lock)
            s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})

    def start(self, user: str = KEY, has_existing: bool = False) -> Link:
        self.source.command("site", "add", self.bucket, "--endpoint", f"http://{self.site}", "--access-key", user, "--secret-key-file", "secret")
        enabled, arn = {"Status": "Enabled"}, f"arn:minikv:replication::{self.bucket}:{self.bucket}"
        rule = {**enabled, "ID": "all", "Priority": 1, "Filter": {}, "DeleteMarkerReplication": enabled, "Destination": {"Bucket": arn}}
        if has_existing:
            rule["ExistingObjectReplication"] = enabled
        self.here.put_bucket_replication(Bucket=self.bucket, ReplicationConfiguration={"Role": "", "Rules": [rule]})
        return self

    def put(self, key: str, size: int = 8, **more: Any) -> dict[str, str]:
        version = self.here.put_object(Bucket=self.bucket, Key=key, Body=os.urandom(size), **more)["VersionId"]
        return {"Bucket": self.bucket, "Key": key, "VersionId": version}

    def put_parts(self, key: str, sizes: dict[int, int]) -> None:
        name, parts = {"Bucket": self.bucket, "Key": key}, []
        name["UploadId"] = self.here.create_multipart_upload(**name)["UploadId"]
        for number, size in sizes.items():
            parts.append({"PartNumber": number, "ETag": self.here.upload_part(**name, PartNumber=number, Body=os.urandom(size))["ETag"]})
        self.here.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})

    def history(self, s3: Any, prefix: str) -> list[Any]:
        page = s3.list_object_versions(Bucket=self.bucket, Prefix=prefix)
        return [(line["Key"], line.get("ETag"), line["IsLatest"]) for kind in ["Versions", "DeleteMarkers"] for line in page.get(kind, [])]

    def status(self) -> dict[str, Any]:
        """Empty while the source is unavailable."""
        lines = map(json.loads, self.source.run("replication", "status", "--json").stdout.splitlines())
        return next((line for line in lines if line.get("bucket") == self.bucket), {})

    def wait(self, what: str, holds: Callable[[], Any]) -> None:
        assert poll(holds, 150, 2), f"timed out waiting until {what}: {self.status()}"

    def wait_for_error(self, text: str) -> None:
        self.wait(f"the status has {text}", lambda: text in str(self.status()))

    def wait_until_equal(self, prefix: str = "") -> None:
        self.wait(f"'{prefix}' is replicated", lambda: self.history(self.here, prefix) == self.history(self.there, prefix))

    def assert_complete(self) -> None:
        self.wait("nothing waits", lambda: self.status()["waiting"] == 0)
        assert self.failures() == [], self.status()
        self.wait_until_equal()

    def failures(self) -> list[str]:
        status = self.status()
        assert status["failed"] == len(status["failures"]), status
        return sorted(failure["key"] for failure in status["failures"])

    def resync(self) -> None:
        self.source.command("replication", "resync", self.bucket)
        self.wait("the resync ends", lambda: self.status()["resync"]["ended_ms"])

    def outlast(self, error: str, fix: Callable[[], object]) -> None:
        """The site rejects the key `large` until `fix` is called. Only that key waits, and nothing is lost or sent twice."""
        self.wait_for_error(error)
        self.put("large")
        self.put("small")
        self.here.delete_object(Bucket=self.bucket, Key="small")
        self.put("small")
        self.wait_until_equal("small")
        time.sleep(20)
        assert self.failures() == [] and self.history(self.there, "large") == [], self.status()
        fix()
        self.assert_complete()


def test_replication_waits_while_the_minio_quota_is_full(stores: Stores) -> None:
    link = Link(stores.source, stores.minio, "quota").start()
    stores.mc("quota set minio/quota --size 1KiB")
    link.put("large", 5000)
    link.wait_for_error("Quota")
    link.put("large-stream", 8 * MIB)
    link.put_parts("large-parts", {1: 5000})
    link.outlast("Quota", lambda: stores.mc("quota clear minio/quota"))


def test_existing_objects_wait_while_the_minio_quota_is_full(stores: Stores) -> None:
    link = Link(stores.source, stores.minio, "existing")
    stores.mc("quota set minio/existing --size 100KiB")
    link.put("large", 110_000)
    # The key `z` is on the second page of the scan.
    for number in range(1000):
        link.put(f"m{number // 10}", 1)
    link.put("z")
    link.start(has_existing=True).wait_until_equal("z")
    link.outlast("Quota", lambda: stores.mc("quota clear minio/existing"))


def test_replication_waits_while_the_minikv_quota_is_full(stores: Stores) -> None:
    link = Link(stores.source, stores.second.s3, "own-quota").start()
    stores.second.command("quota", "set", "--bucket", link.bucket, "--bytes", "1MiB")
    link.put("large", 2 * MIB)
    link.outlast("'error'", lambda: stores.second.command("quota", "unset", "--bucket", link.bucket))


def test_replication_waits_while_the_minio_disk_is_full(stores: Stores) -> None:
    disk = stores.home / "small-disk"
    disk.mkdir()
    wrapper = ["unshare", "-Urm", "sh", "-c", 'mount -t tmpfs -o size=64m none "$0" && echo $$ >"$0.pid" && exec "$@"', str(disk)]
    if subprocess.run([*wrapper, "true"], check=False).returncode:
        raise SkipTest("cannot mount a file system in a user namespace")
    link = Link(stores.source, stores.start_minio(disk.name, *wrapper), "disk").start()
    filler = Path(f"/proc/{disk.with_suffix('.pid').read_text().strip()}/root{disk}/filler")
    filler.write_bytes(bytes(56 * MIB))
    link.put("large", 10 * MIB)
    link.outlast("'error'", filler.unlink)


def test_denied_keys_block_no_others(stores: Stores) -> None:
    link = Link(stores.source, stores.minio, "denied")
    allow = {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*"}
    deny = {"Effect": "Deny", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::denied/large*"}

    def set_policy(*statements: dict[str, str]) -> None:
        (stores.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        stores.mc("admin policy create minio writer policy.json")

    set_policy(allow, deny)
    stores.mc(f"admin user add minio writer {SECRET}")
    stores.mc("admin policy attach minio writer --user writer")
    link.start("writer")
    for suffix in ["", *range(40)]:
        link.put(f"large{suffix}", 5000)
    link.outlast("AccessDenied", lambda: set_policy(allow))


def test_retention_that_is_shortened_stays_at_the_site_and_is_reported(stores: Stores) -> None:
    link = Link(stores.source, stores.minio, "unknown", has_lock=True).start()
    version = link.put("k")

    def retain(days: int) -> None:
        retention = {"Mode": "GOVERNANCE", "RetainUntilDate": datetime.now(UTC) + timedelta(days)}
        link.here.put_object_retention(**version, Retention=retention, BypassGovernanceRetention=True)

    retain(2)
    link.assert_complete()
    retain(1)
    link.wait_for_error("never shortens")
    retain(3)
    link.resync()
    link.assert_complete()
    assert link.status()["skipped"] == 0


def test_resync_keeps_reporting_a_version_that_it_cannot_send(stores: Stores) -> None:
    link = Link(stores.source, stores.minio, "resync").start()
    versions = {key: link.put(key, Tagging=BAD_TAG) for key in ["buried", "corrected", "deleted", "hidden", "unchanged"]}
    link.put("buried")
    link.here.delete_object(Bucket=link.bucket, Key="hidden")
    link.put("bad//name")
    tagged = link.put("tagged")
    link.wait_until_equal("tagged")
    link.here.put_object_tagging(**tagged, Tagging={"TagSet": [{"Key": "city", "Value": "Köln"}]})
    link.wait("all are listed", lambda: len(link.failures()) == 7 and link.status()["waiting"] == 0)
    link.here.delete_object_tagging(**versions["corrected"])
    link.here.delete_object(**versions["deleted"])
    for _ in range(2):
        link.resync()
        assert link.failures() == ["bad//name", "buried", "hidden", "tagged", "unchanged"], link.status()
    link.wait_until_equal("corrected")
    link.here.delete_object_tagging(**tagged)
    link.wait("the tags are repaired", lambda: "tagged" not in link.failures())
    assert link.source.command("replication", "dismiss", link.bucket, "--key", "buried")["dismissed"] == 1
    assert link.source.command("replication", "dismiss", link.bucket)["dismissed"] == 3
    assert link.failures() == []


def test_failures_and_waiting_versions_survive_the_loss_of_each_node(stores: Stores) -> None:
    nodes = [stores.start("one", is_founder=True)]
    for name in ["two", "three"]:
        token = nodes[0].command("cluster", "token")
        nodes.append(stores.start(name, f"--join={token['token']}@{token['address']}"))
    link = Link(nodes[0], stores.minio, "cluster").start()
    stores.mc("quota set minio/cluster --size 1KiB")
    link.put("buried", Tagging=BAD_TAG)
    link.put("buried")
    link.put("large", 5000)
    link.put("large")
    link.wait_for_error("Quota")
    for lost, other in zip(nodes, nodes[1:] + nodes[:1], strict=True):
        time.sleep(15)
        lost.kill()
        link.source, link.here = other, client(other.s3)
        link.wait("another node leads", link.status)
        link.put("small")
        link.wait_until_equal("small")
        assert link.failures() == ["buried"], link.status()
        lost.start("--data-dir", lost.name)
    stores.mc("quota clear minio/cluster")
    link.resync()
    link.wait("nothing waits", lambda: link.status()["waiting"] == 0)
    link.wait_until_equal("large")
    link.wait_until_equal("small")
    assert link.failures() == ["buried"], link.status()


def test_parts_are_renumbered_and_keep_the_etag(stores: Stores) -> None:
    for bucket, site in {"gaps-minio": stores.minio, "gaps-minikv": stores.second.s3}.items():
        link = Link(stores.source, site, bucket).start()
        link.put_parts("k", {3: 5 * MIB, 10_000: 7})
        link.assert_complete()
        assert [link.there.head_object(Bucket=bucket, Key="k", PartNumber=number)["ContentLength"] for number in (1, 2)] == [5 * MIB, 7]


def passes(name: str, stores: Stores) -> bool:
    try:
        globals()[name](stores)
        print("ok", name, flush=True)
    except SkipTest as why:
        print(f"skip {name}: {why}", flush=True)
    except Exception:  # noqa: BLE001
        print(f"FAIL {name}\n{traceback.format_exc()}", flush=True)
        return False
    return True


def main() -> None:
    names = sys.argv[2:] or [name for name in globals() if name.startswith("test_")]
    with tempfile.TemporaryDirectory() as home, ExitStack() as stack, ThreadPoolExecutor(len(names)) as pool:
        stores = Stores(stack, os.path.abspath(sys.argv[1]), Path(home))
        results = list(pool.map(lambda name: passes(name, stores), names))
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
