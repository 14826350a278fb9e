"""Imports buckets from a real MinIO with --preserve, and compares the two stores.

  PYTHONPATH=compat-tests python compat-tests/other_stores/migration/object_history.py MINIKV [--cluster]

With --cluster, all requests go through a gateway of three nodes. Requires boto3, and minio and aws in PATH.
"""

import argparse
import base64
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import boto3  # type: ignore[import-untyped]

from harness import Process, Server, free_port, start_minio, until

KEY, SECRET = "root-user", "root-password-4711"
BUCKETS = ["versions", "suspended", "plain", "locked"]
ENCRYPTIONS = {"clear": {}, "sse-s3": {"ServerSideEncryption": "AES256"}, "sse-kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "main"}}


def client(address: str) -> Any:
    return boto3.client("s3", endpoint_url=f"http://{address}")


def history(s3: Any, bucket: str, page_size: int = 1000) -> list[dict[str, Any]]:
    """With pages of one, this also shows the order of delete markers among versions."""
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": page_size})
    fields = ["Key", "VersionId", "IsLatest", "LastModified", "ETag", "Size"]
    return [{name: line.get(name) for name in fields} for page in pages for kind in ["Versions", "DeleteMarkers"] for line in page.get(kind, [])]


def assert_same(old: Any, new: Any) -> None:
    for bucket in BUCKETS:
        assert old.get_bucket_versioning(Bucket=bucket).get("Status") == new.get_bucket_versioning(Bucket=bucket).get("Status")
        for theirs, ours in zip(history(old, bucket, 1), history(new, bucket, 1), strict=True):
            assert theirs == ours, (theirs, ours)
            if theirs["ETag"]:
                one, other = (s3.get_object(Bucket=bucket, Key=theirs["Key"], VersionId=theirs["VersionId"]) for s3 in (old, new))
                assert one["Body"].read() == other["Body"].read(), theirs
                assert other.get("VersionId", "null") == theirs["VersionId"]
                for name in ["ETag", "LastModified", "Metadata", "ServerSideEncryption", "TagCount", "ObjectLockRetainUntilDate"]:
                    assert one.get(name) == other.get(name), (theirs, name, one.get(name), other.get(name))


def set_versioning(s3: Any, bucket: str, status: str) -> None:
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def tagging(value: str) -> dict[str, Any]:
    return {"TagSet": [{"Key": "k", "Value": value}]}


class Migration:
    def __init__(self, stack: ExitStack, binary: str, home: Path, is_cluster: bool) -> None:
        self.stack, self.binary, self.home, self.source = stack, binary, home, f"127.0.0.1:{free_port()}"
        self.minio = self.start_minio("minio", self.source)
        self.node = self.server = self.start("first", "--data-dir", "first", is_founder=is_cluster)
        if is_cluster:
            for name in ["second", "third"]:
                self.start(name, "--data-dir", name, self.join())
            self.server = self.start("gateway", "--role", "gateway", self.join("--role", "gateway"))
        self.old, self.new = client(self.source), client(self.server.s3)

    def start_minio(self, name: str, address: str) -> Process:
        variables = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET}
        variables["MINIO_KMS_SECRET_KEY"] = "main:" + base64.b64encode(os.urandom(32)).decode()
        return self.stack.enter_context(start_minio(self.home / name, address, os.environ | variables))

    def join(self, *arguments: str) -> str:
        token = self.node.command("cluster", "token", *arguments)
        return f"--join={token['token']}@{token['address']}"

    def start(self, name: str, *arguments: str, is_founder: bool = False) -> Server:
        server = Server(self.binary, self.home, name, dict(os.environ))
        self.stack.callback(server.kill)
        server.start(*arguments, *(["--advertise-addr", server.rpc] if is_founder else []))
        server.environment["MINIKV_ENDPOINT"] = f"http://{server.s3}"
        return server

    def import_line(self, *arguments: str) -> list[str]:
        servers = ["--from", f"http://{self.source}", "--endpoint", f"http://{self.server.s3}", "--http-endpoint", f"http://{self.server.http}"]
        return [self.binary, "import", "--preserve", "--json", *servers, *arguments]

    def run_import(self, *arguments: str, code: int = 0) -> dict[str, Any]:
        done = subprocess.run(self.import_line(*arguments), capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return {line["bucket"]: line for line in map(json.loads, done.stdout.splitlines())}

    def mc(self, line: str) -> None:
        """The aliases are `old` and `new`."""
        hosts = {f"MC_HOST_{name}": f"http://{KEY}:{SECRET}@{address}" for name, address in [("old", self.source), ("new", self.server.s3)]}
        subprocess.run(["mc", *line.split()], cwd=self.home, env=os.environ | hosts, check=True, stdout=subprocess.DEVNULL)

    def put_dated(self, bucket: str, key: str, year: int) -> None:
        """MinIO takes the time of a write from this header."""
        s3 = client(self.source)
        s3.meta.events.register("before-sign", lambda request, **_: request.headers.add_header("x-minio-source-mtime", f"{year}-03-04T05:06:07.891Z"))
        s3.put_object(Bucket=bucket, Key=key, Body=str(year))

    def fill(self) -> None:
        old = self.old
        for bucket in BUCKETS:
            old.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
        default = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
        old.put_bucket_encryption(Bucket="locked", ServerSideEncryptionConfiguration=default)
        for bucket in BUCKETS:
            self.put_dated(bucket, "doc", 2019)
        for bucket in ["versions", "suspended"]:
            set_versioning(old, bucket, "Enabled")
            self.put_dated(bucket, "doc", 2021)
            old.delete_object(Bucket=bucket, Key="doc")
            for key in ["doc", "deleted", "a b+ä/%"]:
                old.put_object(Bucket=bucket, Key=key, Body=key, Metadata={"color": "red"}, Tagging="k=v")
        set_versioning(old, "suspended", "Suspended")
        old.put_object(Bucket="suspended", Key="doc", Body="null again")
        for bucket in ["versions", "suspended"]:
            old.delete_object(Bucket=bucket, Key="deleted")
        old.put_object(Bucket="locked", Key="doc", Body="held", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=datetime(2090, 1, 1, tzinfo=UTC))
        for bucket in ["versions", "plain"]:
            for name, encryption in ENCRYPTIONS.items():
                for size in [0, 100_000]:
                    old.put_object(Bucket=bucket, Key=f"{name}/{size}", Body=os.urandom(size), **encryption)
                upload = {"Bucket": bucket, "Key": f"{name}/parts"}
                upload["UploadId"] = old.create_multipart_upload(**upload, **encryption)["UploadId"]
                sizes = enumerate([5 << 20, 7], 1)
                parts = [{"PartNumber": n, "ETag": old.upload_part(**upload, PartNumber=n, Body=os.urandom(size))["ETag"]} for n, size in sizes]
                old.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        old.delete_object(Bucket="locked", Key="doc")


@contextmanager
def started(binary: str, is_cluster: bool = False) -> Iterator[Migration]:
    with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
        path = os.environ["PATH"]
        os.environ.clear()
        os.environ.update(PATH=path, HOME=home, MINIKV_ROOT_ACCESS_KEY=KEY, MINIKV_ROOT_SECRET_KEY=SECRET, AWS_EC2_METADATA_DISABLED="true")
        os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET, AWS_DEFAULT_REGION="us-east-1")
        yield Migration(stack, binary, Path(home), is_cluster)


def listings_and_objects_are_identical(m: Migration) -> None:
    m.run_import()
    assert_same(m.old, m.new)
    assert history(m.new, "plain")[3]["LastModified"].year == 2019
    for line in m.run_import().values():
        assert (line["copied"], line["updated"], line["present"], line["warnings"]) == (0, 0, line["listed"], []), line


def sync_copies_nothing(m: Migration) -> None:
    def sync(address: str, *arguments: str) -> bytes:
        return subprocess.check_output(["aws", "--endpoint-url", f"http://{address}", "s3", "sync", "--no-progress", *arguments], cwd=m.home)

    assert b"download" in sync(m.source, "s3://versions", "copy")
    assert sync(m.server.s3, "s3://versions", "copy") == b""
    assert sync(m.server.s3, "copy", "s3://versions") == b""
    # Between buckets, sync copies whatever is newer.
    m.run_import("--bucket", "versions", "--into", "later")
    assert sync(m.server.s3, "s3://later", "s3://versions") == b""


def second_import_copies_changes_and_keeps_local_tags(m: Migration) -> None:
    for bucket in BUCKETS:
        m.old.put_object(Bucket=bucket, Key="doc", Body="changed")
    m.old.put_object_tagging(Bucket="versions", Key="clear/0", Tagging=tagging("source"))
    m.new.put_object_tagging(Bucket="versions", Key="clear/parts", Tagging=tagging("here"))
    done = m.run_import(code=5)
    assert all(done[bucket]["copied"] == 1 for bucket in BUCKETS) and (done["versions"]["updated"], done["versions"]["kept"]) == (1, 1), done
    assert m.new.get_object_tagging(Bucket="versions", Key="clear/parts")["TagSet"] == tagging("here")["TagSet"]
    m.run_import("--overwrite")
    assert_same(m.old, m.new)


def backup_keeps_the_history(m: Migration) -> None:
    m.node.command("backup", "backup")
    subprocess.run([m.binary, "restore", "backup", "--data-dir", "restored"], cwd=m.home, check=True, capture_output=True)
    restored = m.start("restored", "--data-dir", "restored")
    assert_same(m.old, client(restored.s3))
    restored.command("bucket", "rewind", "versions", "--to", "2020-01-01T00:00:00Z", "--yes")
    restored.kill()


def rewind_sees_the_original_history(m: Migration) -> None:
    for year in [2019, 2021]:
        m.server.command("bucket", "rewind", "versions", "--to", f"{year}-12-31T00:00:00Z", "--yes")
        assert m.new.get_object(Bucket="versions", Key="doc")["Body"].read().decode() == str(year)
        assert m.new.list_objects_v2(Bucket="versions")["KeyCount"] == 1


def killed_import_resumes(m: Migration) -> None:
    for s3 in (m.old, m.new):
        s3.create_bucket(Bucket="many")
        set_versioning(s3, "many", "Enabled")
    for number in range(300):
        (m.old.delete_object if number % 7 == 6 else m.old.put_object)(Bucket="many", Key=str(number % 3))
    with subprocess.Popen(m.import_line("--bucket", "many", "--parallel", "1")) as running:
        until("the import has begun", lambda: len(history(m.new, "many")) > 5, interval=0)
        running.kill()
    assert 0 < m.run_import("--bucket", "many")["many"]["copied"] < 300
    assert history(m.old, "many") == history(m.new, "many")


def versions_are_deleted_by_their_old_ids_page_by_page(m: Migration) -> None:
    for page in m.new.get_paginator("list_object_versions").paginate(Bucket="many", PaginationConfig={"PageSize": 40}):
        objects = [{"Key": line["Key"], "VersionId": line["VersionId"]} for line in page.get("Versions", []) + page.get("DeleteMarkers", [])]
        m.new.delete_objects(Bucket="many", Delete={"Objects": objects})
    m.new.delete_bucket(Bucket="many")


def lifecycle_rules_stop_the_import_and_count_from_the_original_time(m: Migration) -> None:
    rules = {"Rules": [{"ID": "old", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 30}}]}
    for s3 in (m.old, m.new):
        s3.create_bucket(Bucket="logs")
    m.put_dated("logs", "old", 2020)
    m.old.put_object(Bucket="logs", Key="new")
    m.new.put_bucket_lifecycle_configuration(Bucket="logs", LifecycleConfiguration=rules)
    refused = subprocess.run(m.import_line("--bucket", "logs"), capture_output=True, text=True, check=False)
    assert refused.returncode == 5 and "expire 1 version at once, such as old" in refused.stderr, refused.stderr
    m.new.delete_bucket_lifecycle(Bucket="logs")
    assert m.run_import("--bucket", "logs")["logs"]["copied"] == 2
    # MinIO stops listing an object as soon as it is due.
    m.old.put_bucket_lifecycle_configuration(Bucket="logs", LifecycleConfiguration=rules)
    m.run_import("--bucket", "logs", "--allow-expiry", code=5)
    until("the old object has expired", lambda: [line["Key"] for line in history(m.new, "logs")] == ["new"])
    assert m.run_import("--bucket", "logs")["logs"]["copied"] == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--cluster", action="store_true")
    arguments = parser.parse_args()
    with started(arguments.binary, arguments.cluster) as migration:
        migration.fill()
        for test in [
            listings_and_objects_are_identical,
            sync_copies_nothing,
            second_import_copies_changes_and_keeps_local_tags,
            backup_keeps_the_history,
            rewind_sees_the_original_history,
            killed_import_resumes,
            versions_are_deleted_by_their_old_ids_page_by_page,
            lifecycle_rules_stop_the_import_and_count_from_the_original_time,
        ]:
            test(migration)
            print(f"ok  {test.__name__}", flush=True)


if __name__ == "__main__":
    main()
