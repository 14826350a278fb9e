"""A release that predates bucket snapshots backs them up completely.

  snapshots_in_backups.py BINARY RELEASED_BINARY

The store is restored from that backup, and rewound to each snapshot.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3  # type: ignore[import-untyped]
from botocore.exceptions import ClientError  # type: ignore[import-untyped]

from harness import Server, until

ACCESS, SECRET = "snapshot-access-key", "snapshot-secret-key-for-one-run"
ENVIRONMENT = {"MINIKV_ROOT_ACCESS_KEY": ACCESS, "MINIKV_ROOT_SECRET_KEY": SECRET, "MINIKV_STORE_SEGMENT_MIB": "8"}
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
ENCRYPTION = {"plain": {}, "sse-s3": {"ServerSideEncryption": "AES256"}, "sse-c": CUSTOMER_KEY}
# More than one page of a rewind or a copy.
MANY = 1100
Contents = dict[str, bytes]


def run(binary: str, store: str, command: str) -> Any:
    return json.loads(subprocess.check_output([binary, *command.split(), "--data-dir", store, "--json"], env=ENVIRONMENT).splitlines()[-1])


@contextmanager
def serve(binary: str, store: str) -> Iterator[Any]:
    """Yields an S3 client. SSE-C requires TLS."""
    server = Server(binary, Path.cwd(), store, ENVIRONMENT)
    server.start("--data-dir", store, "--tls", "auto")
    try:
        yield boto3.client("s3", "us-east-1", endpoint_url=f"https://{server.s3}", verify=f"{store}/tls/ca.pem", aws_access_key_id=ACCESS, aws_secret_access_key=SECRET)
    finally:
        server.kill()


def write_generation(s3: Any, name: str) -> Contents:
    written = {f"files/{kind}/{size}": os.urandom(size) for kind in ENCRYPTION for size in (100, 1_200_000)} | {f"files/plain/{name}": b"x"}
    for key in current_keys(s3):
        s3.delete_object(Bucket="data", Key=key)
    for key, body in written.items():
        s3.put_object(Bucket="data", Key=key, Body=body, **ENCRYPTION[key.split("/")[1]])
    return written


def current_keys(s3: Any, prefix: str = "files/") -> list[str]:
    return [line["Key"] for page in s3.get_paginator("list_objects_v2").paginate(Bucket="data", Prefix=prefix) for line in page.get("Contents", [])]


def delete_versions(s3: Any) -> int:
    """Returns how many versions are protected."""
    protected = 0
    for version in s3.list_object_versions(Bucket="data", Prefix="files/")["Versions"]:
        try:
            s3.delete_object(Bucket="data", Key=version["Key"], VersionId=version["VersionId"])
        except ClientError as error:
            assert "protected by snapshot" in str(error), error
            protected += 1
    return protected


def check(binary: str, released: str) -> None:
    Path("many").mkdir()
    for number in range(MANY):
        Path(f"many/{number}").write_text("x")
    snapshots: dict[str, Contents] = {}
    with serve(binary, "original") as s3:
        s3.create_bucket(Bucket="data")
        for name in ["null-versions", "second", "large"]:
            snapshots[name] = write_generation(s3, name)
            run(binary, "original", "bucket versioning data enable")
            if name == "large":
                run(binary, "original", "cp -r many s3://data/many")
            run(binary, "original", f"bucket snapshot create data {name}")
        schedule = run(binary, "original", "bucket snapshot schedule data --every 1d --keep 3")
        until("the schedule takes a snapshot", lambda: run(binary, "original", "bucket snapshot ls data")["scheduled"], 120, 1)
        write_generation(s3, "unprotected")
        run(released, "original", "backup vault")
    older = subprocess.run([released, "restore", "vault", "--data-dir", "older"], env=ENVIRONMENT, capture_output=True, text=True, check=False)
    assert older.returncode != 0 and "version" in older.stderr, f"a release that cannot protect snapshots restored them: {older}"
    run(binary, "restored", "restore vault")
    with serve(binary, "restored") as s3:
        assert run(binary, "restored", "bucket snapshot schedule data") == schedule
        assert delete_versions(s3) == sum(map(len, snapshots.values()))
        for name, expected in snapshots.items():
            run(binary, "restored", f"bucket rewind data --snapshot {name} --yes")
            found = {key: s3.get_object(Bucket="data", Key=key, **(CUSTOMER_KEY if "sse-c" in key else {}))["Body"].read() for key in current_keys(s3)}
            assert found == expected, f"{name} was not restored"
            assert len(current_keys(s3, "many/")) == (MANY if name == "large" else 0)
        assert run(binary, "restored", "cp -r --snapshot large s3://data/many copied")["files"] == MANY
    print(f"ok: restored {len(snapshots)} snapshots")


def main() -> None:
    binary, released = (os.path.abspath(path) for path in sys.argv[1:])
    with tempfile.TemporaryDirectory() as home:
        os.chdir(home)
        check(binary, released)


if __name__ == "__main__":
    main()
