"""Imports from a real MinIO that changes during and between the runs, or has features that minikv lacks.

  PYTHONPATH=compat-tests python compat-tests/other_stores/migration/source_changes.py MINIKV [TEST...] [--cluster]

Requires boto3, and minio and mc in PATH.
"""

import argparse
import json
import os
import re
import socket
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from threading import Thread
from typing import Any

from harness import free_port, until
from other_stores.migration.object_history import KEY, SECRET, Migration, client, history, set_versioning, started, tagging


class Bucket:
    """A bucket in MinIO, which is imported through a relay."""

    def __init__(self, m: Migration, name: str, is_versioned: bool = False, **options: Any) -> None:
        self.m, self.name = m, name
        self.requests: list[str] = []
        self.hooks: dict[str, Callable[[], object]] = {}
        m.old.create_bucket(Bucket=name, **options)
        if is_versioned:
            set_versioning(m.old, name, "Enabled")
        self.listener = socket.create_server(("127.0.0.1", 0))
        Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            near, far = self.listener.accept()[0], socket.create_connection(("127.0.0.1", int(self.m.source.split(":")[1])))
            for ends in (near, far), (far, near):
                Thread(target=self.forward, args=ends, daemon=True).start()

    def forward(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                if data.startswith((b"GET ", b"HEAD ")):
                    self.requests.append(data.decode())
                    for pattern in list(self.hooks):
                        if re.search(pattern, data.decode()):
                            self.hooks.pop(pattern)()
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    def delete_before(self, request: str, key: str, version: str) -> None:
        self.hooks[request] = partial(self.m.old.delete_object, Bucket=self.name, Key=key, VersionId=version)

    def put(self, key: str, **options: Any) -> str:
        return str(self.m.old.put_object(Bucket=self.name, Key=key, Body="x", **options).get("VersionId", "null"))

    def put_in_parts(self, key: str, body: str = "part") -> str:
        upload = {"Bucket": self.name, "Key": key}
        upload["UploadId"] = self.m.old.create_multipart_upload(**upload)["UploadId"]
        part = {"PartNumber": 1, "ETag": self.m.old.upload_part(**upload, PartNumber=1, Body=body)["ETag"]}
        return str(self.m.old.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]}).get("VersionId", "null"))

    def fill(self, count: int) -> None:
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(self.put, (f"a{number:04}" for number in range(count))))

    def run(self, *arguments: str, code: int = 0, preserves: bool = True) -> dict[str, Any]:
        self.requests.clear()
        ends = ["--from", f"http://127.0.0.1:{self.listener.getsockname()[1]}", "--endpoint", f"http://{self.m.server.s3}"]
        done = self.m.node.run("import", "--json", "--bucket", self.name, *ends, *["--preserve"] * preserves, *arguments)
        assert done.returncode == code and not self.hooks, (done, self.hooks)
        return dict(next(line for line in map(json.loads, done.stdout.splitlines()) if "listed" in line), stderr=done.stderr)

    def assert_copied(self) -> None:
        assert history(self.m.old, self.name) == history(self.m.new, self.name)


@contextmanager
def replica_that_goes_offline(m: Migration, name: str) -> Iterator[None]:
    address = f"127.0.0.1:{free_port()}"
    process, replica = m.start_minio(f"replica-{name}", address), client(address)
    replica.create_bucket(Bucket=name)
    set_versioning(replica, name, "Enabled")
    m.mc(f"replicate add old/{name} --remote-bucket http://{KEY}:{SECRET}@{address}/{name} --replicate delete,delete-marker")
    yield
    until("MinIO has replicated", lambda: len(history(replica, name)) == len(history(m.old, name)))
    process.kill()


def listing_that_ends_at_pending_deletions_is_reported(m: Migration) -> None:
    bucket = Bucket(m, "cut", True)
    with replica_that_goes_offline(m, "cut"):
        bucket.fill(1010)
    for line in history(m.old, "cut")[2:-1]:
        m.old.delete_object(Bucket="cut", Key=line["Key"], VersionId=line["VersionId"])
    done = bucket.run("--no-settings", code=1)
    assert done["copied"] == 2 and "keys after a0001" in done["stderr"], done
    for line in history(m.old, "cut"):
        m.old.delete_object(Bucket="cut", Key=line["Key"], VersionId=line["VersionId"])
    assert "lists nothing" in bucket.run("--no-settings", code=5)["stderr"]


def pending_deletions_do_not_stop_the_import(m: Migration) -> None:
    bucket = Bucket(m, "pending", True)
    with replica_that_goes_offline(m, "pending"):
        ids = {key: bucket.put(key) for key in ["k", "k", "marked", "only", "read", "rerun", "z"]}
        ids["marked"], ids["parts"] = m.old.delete_object(Bucket="pending", Key="marked")["VersionId"], bucket.put_in_parts("parts")
    for key in ["k", "marked", "only"]:
        m.old.delete_object(Bucket="pending", Key=key, VersionId=ids[key])
    for key in ["read", "parts"]:
        bucket.delete_before(ids[key], key, ids[key])
    assert "latest version of k" in bucket.run("--no-settings")["stderr"]
    assert [line["Key"] for line in history(m.new, "pending")] == ["k", "marked", "rerun", "z"]
    m.old.put_object_tagging(Bucket="pending", Key="rerun", Tagging=tagging("new"))
    bucket.delete_before(ids["rerun"], "rerun", ids["rerun"])
    bucket.run("--no-settings")


def version_may_be_deleted_at_each_step_of_its_copy(m: Migration) -> None:
    for bucket in [Bucket(m, "steps", True), Bucket(m, "plain-steps")]:
        bucket.delete_before("/whole", "whole", bucket.put("whole"))
        bucket.delete_before(r"/tagged\?.*tagging", "tagged", bucket.put("tagged", Tagging="k=v"))
        bucket.delete_before("HEAD .*/head", "head", bucket.put_in_parts("head"))
        bucket.delete_before("GET .*/part(?s:.*)range:", "part", bucket.put_in_parts("part"))
        if bucket.name == "steps":
            bucket.put("whole")
        else:
            bucket.put_in_parts("replaced")
            bucket.hooks["GET .*/replaced(?s:.*)range:"] = partial(bucket.put_in_parts, "replaced", "other")
        assert bucket.run()["gone"] == 4
        assert [line["ETag"] for line in history(m.new, bucket.name)] == [line["ETag"] for line in history(m.old, bucket.name)]


def deletion_at_a_page_boundary_hides_nothing(m: Migration) -> None:
    bucket = Bucket(m, "pages")
    bucket.fill(1002)
    set_versioning(m.old, "pages", "Enabled")
    bucket.delete_before("key-marker=", "a0999", "null")
    bucket.run()
    bucket.assert_copied()
    # The first page now ends in the middle of this key.
    ids = [bucket.put("a0998") for _ in range(3)]
    bucket.delete_before("key-marker=", "a0998", ids[1])
    bucket.run()
    bucket.assert_copied()


def key_that_spans_pages_survives_the_deletion_of_its_marker(m: Migration) -> None:
    bucket = Bucket(m, "long", True)
    ids = [bucket.put("k") for _ in range(1003)]
    bucket.put("z")
    bucket.delete_before(f"version-id-marker={ids[3]}", "k", ids[3])
    assert bucket.run("--dry-run")["listed"] == 1003


def removed_settings_are_conflicts(m: Migration) -> None:
    bucket = Bucket(m, "settings", ObjectLockEnabledForBucket=True)
    settings = {
        "lifecycle": ("ilm rule add --expire-days 9 {}", "ilm rule rm --all --force {}"),
        "tags": ("tag set {} k=v", "tag remove {}"),
        "encryption": ("encrypt set sse-s3 {}", "encrypt clear {}"),
        "retention": ("retention set --default governance 1d {}", "retention clear --default {}"),
        "quota": ("quota set {} --size 1GiB", "quota clear {}"),
        "former": (f"admin user add old former {SECRET}", "admin user rm old former"),
        "group team": ("admin group add old team former", "admin group rm old team"),
    }
    for is_removed in [False, True]:
        for commands in settings.values():
            m.mc(commands[is_removed].format("old/settings"))
        for options in [[], ["--dry-run"], []]:
            text = bucket.run("--iam", *options, code=5 if is_removed else 0)["stderr"]
            assert all((name in text) == is_removed for name in settings), text
    assert bucket.run("--no-settings", code=5)["only_at_destination"] == 1
    assert len(bucket.run("--delete")["deleted_settings"]) == 4
    m.node.command("user", "disable", "former")
    m.node.command("group", "disable", "team")


def resumed_versioning_is_followed(m: Migration) -> None:
    bucket = Bucket(m, "resumed", True)
    for status in ["Suspended", "Enabled"]:
        set_versioning(m.old, "resumed", status)
        bucket.run()
        assert m.new.get_bucket_versioning(Bucket="resumed")["Status"] == status


def omissions_cause_warnings(m: Migration) -> None:
    bucket, s3 = Bucket(m, "omitted"), client(m.source)
    m.mc("version enable old/omitted --excluded-prefixes tmp/ --exclude-folders")
    s3.meta.events.register("before-sign", lambda request, **_: request.headers.add_header("x-minio-meta-owner", "ann"))
    for key in ["a", "a/b", "tmp/k"]:
        s3.put_object(Bucket="omitted", Key=key)
    for options in [["--dry-run"], [], ["--no-settings"]]:
        text = bucket.run(*options)["stderr"]
        assert all(text.count(words) == 1 for words in ["exclusion of tmp/", "exclusion of folders", "x-minio-meta", "hides"]), text
    manual = (Path(__file__).parents[3] / "docs/guides/import.md").read_text()
    search = next(line for line in manual.splitlines() if line.startswith("find "))
    assert subprocess.check_output(["sh", "-c", search], cwd=m.home / "minio") == b"./omitted/a/b\n"
    m.mc("cp old/omitted/a/b new/omitted/a/b")


def quota_limits_only_bytes(m: Migration) -> None:
    bucket = Bucket(m, "quota")
    m.mc("quota set old/quota --size 1MiB")
    bucket.fill(1030)
    bucket.run("--iam")
    m.new.put_object(Bucket="quota", Key="next", Body="x")
    # As an older import left it.
    m.node.command("quota", "unset", "--bucket", "quota")
    m.node.command("quota", "set", "--bucket", "quota", "--bytes", "1MiB")
    assert "number of objects" in bucket.run("--iam")["stderr"]
    bucket.run("--iam", "--overwrite-iam")
    m.new.put_object(Bucket="quota", Key="last", Body="x")


def rerun_reads_only_what_has_changed(m: Migration) -> None:
    until_2090, until_2091 = (datetime(year, 1, 1, tzinfo=UTC) for year in (2090, 2091))
    for number, (has_lock, preserves) in enumerate([(False, False), (False, True), (True, False), (True, True)]):
        bucket = Bucket(m, f"rerun-{number}", ObjectLockEnabledForBucket=has_lock)
        run, name = partial(bucket.run, preserves=preserves), bucket.name
        lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until_2090, "ObjectLockLegalHoldStatus": "ON"} if has_lock else {}
        for key in ["changed", "cleared", "released", "extended"]:
            bucket.put(key, Tagging="k=a%20b&a=%2B", Metadata={"a": "=?UTF-8?B?w6Q=?="}, Expires=until_2090, ServerSideEncryption="AES256", **lock)
        for key in ["tagged", "metadata", "expires", "local", "held"]:
            bucket.put(key)
        run()
        assert run()["present"] == 9 and not [line for line in bucket.requests if f"/{name}/" in line], bucket.requests[-1]
        for key in ["changed", "tagged"]:
            m.old.put_object_tagging(Bucket=name, Key=key, Tagging=tagging("new"))
        m.old.delete_object_tagging(Bucket=name, Key="cleared")
        m.new.put_object_tagging(Bucket=name, Key="local", Tagging=tagging("here"))
        changes: dict[str, Any] = {"metadata": {"Metadata": {"a": "b"}}, "expires": {"Expires": until_2091}}
        for key, change in changes.items():
            m.old.copy_object(Bucket=name, Key=key, CopySource=f"{name}/{key}", MetadataDirective="REPLACE", **change)
        if has_lock:
            m.old.put_object_legal_hold(Bucket=name, Key="released", LegalHold={"Status": "OFF"})
            m.old.put_object_retention(Bucket=name, Key="extended", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until_2091})
            m.new.put_object_legal_hold(Bucket=name, Key="held", LegalHold={"Status": "ON"})
        done = run(code=5)
        assert (done["copied"], done["updated"], done["kept"]) == ((2, 5, 2) if has_lock else (2, 3, 1)), done


def rerun_reports_tags_that_the_listing_omits(m: Migration) -> None:
    bucket = Bucket(m, "denied")
    bucket.put("open")
    bucket.put("secret")
    bucket.run()
    m.old.put_object_tagging(Bucket="denied", Key="secret", Tagging=tagging("new"))
    rules = [("Allow", "s3:*", "*"), ("Deny", "s3:GetObjectTagging", "denied/s*")]
    statements = [{"Effect": effect, "Action": action, "Resource": f"arn:aws:s3:::{objects}"} for effect, action, objects in rules]
    (m.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    m.mc(f"admin accesskey create old --access-key narrow --secret-key {SECRET} --policy policy.json")
    assert "s3:GetObjectTagging" in bucket.run("--from-access-key", "narrow", "--from-secret-key", SECRET, code=1)["stderr"]
    assert sum("/denied/open" in line for line in bucket.requests) == 1


def rerun_with_a_service_account_needs_only_the_listing(m: Migration) -> None:
    bucket = Bucket(m, "service")
    bucket.put("untagged")
    bucket.run()
    statement = {"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::service*"}
    (m.home / "policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    for key, option in [("inherits", ""), ("limited", "--policy policy.json")]:
        m.mc(f"admin accesskey create old --access-key {key} --secret-key {SECRET} {option}")
        assert bucket.run("--from-access-key", key, "--from-secret-key", SECRET)["present"] == 1
        assert not [line for line in bucket.requests if "/service/untagged" in line], key


def metadata_name_that_breaks_the_listing_is_copied(m: Migration) -> None:
    bucket = Bucket(m, "names")
    for key, name in enumerate(["a'b", "a&b", "plain", "c'd"]):
        bucket.put(str(key), Metadata={name: "v"})
    assert (bucket.run()["copied"], bucket.run()["present"]) == (4, 4)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("tests", nargs="*", help="parts of their names")
    parser.add_argument("--cluster", action="store_true")
    arguments, failed = parser.parse_args(), False
    with started(arguments.binary, arguments.cluster) as migration:
        for test in [
            version_may_be_deleted_at_each_step_of_its_copy,
            deletion_at_a_page_boundary_hides_nothing,
            key_that_spans_pages_survives_the_deletion_of_its_marker,
            removed_settings_are_conflicts,
            resumed_versioning_is_followed,
            omissions_cause_warnings,
            quota_limits_only_bytes,
            rerun_reads_only_what_has_changed,
            rerun_reports_tags_that_the_listing_omits,
            rerun_with_a_service_account_needs_only_the_listing,
            metadata_name_that_breaks_the_listing_is_copied,
            pending_deletions_do_not_stop_the_import,
            listing_that_ends_at_pending_deletions_is_reported,
        ]:
            if any(part in test.__name__ for part in arguments.tests or [""]):
                try:
                    test(migration)
                    print(f"ok  {test.__name__}", flush=True)
                except (AssertionError, migration.new.exceptions.ClientError):
                    failed = True
                    print(f"FAILED  {test.__name__}\n{traceback.format_exc()}", flush=True)
    sys.exit(failed)


if __name__ == "__main__":
    main()
