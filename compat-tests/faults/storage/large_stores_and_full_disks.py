#!/usr/bin/env python3
"""large_stores_and_full_disks.py BIN [CASE...]: faults that show only with size, a full disk, a missing file or more than three nodes.

Each case starts its own servers on loopback. The two with a full disk mount a tmpfs, so they need root.
Run it with PYTHONPATH=compat-tests.
"""
from __future__ import annotations

import base64
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

from harness import Server, free_port, poll, responds, start_dev_cluster

BINARY = os.path.abspath(sys.argv[1])
ACCESS, SECRET = "wearaccess", "wearsecret00000001"
MIB = 1 << 20
LOGS = tempfile.TemporaryDirectory()  # Not on the disks that the cases fill.
CASES: list[Callable[[Path], None]] = []


def case(function: Callable[[Path], None]) -> Callable[[Path], None]:
    CASES.append(function)
    return function


def minikv(data: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    env = {"MINIKV_DATA_DIR": str(data), "MINIKV_ROOT_ACCESS_KEY": ACCESS, "MINIKV_ROOT_SECRET_KEY": SECRET}
    return subprocess.run([BINARY, *arguments], env=env, capture_output=True, text=True, check=False)


@contextmanager
def running(data: Path, nodes: int = 1, **settings: str) -> Iterator[tuple[Any, int]]:
    """A client of a server or cluster with the bucket `wear`, and the process id."""
    port = free_port(10 * nodes)
    env = {"MINIKV_ROOT_ACCESS_KEY": ACCESS, "MINIKV_ROOT_SECRET_KEY": SECRET} | {f"MINIKV_STORE_{k.upper()}": v for k, v in settings.items()}
    if nodes == 1:
        server = Server(BINARY, Path(LOGS.name), str(port), env, port)
        server.start("--data-dir", str(data))
        process = server.running_process()
    else:
        process = start_dev_cluster(BINARY, data, nodes, port, env)
    try:
        process.ready_when(lambda: all(responds(f"http://127.0.0.1:{port + 10 * i + 1}/readyz") for i in range(nodes)))
        s3 = boto3.client("s3", endpoint_url=f"http://127.0.0.1:{port}", aws_access_key_id=ACCESS, aws_secret_access_key=SECRET,
                          region_name="us-east-1", config=Config(retries={"max_attempts": 2}))
        if "wear" not in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]:
            s3.create_bucket(Bucket="wear")
        yield s3, process.pid
    finally:
        process.send_signal(signal.SIGINT)
        process.wait(60)
        process.kill()


def stores(s3: Any, key: str, body: bytes) -> bool:
    try:
        s3.put_object(Bucket="wear", Key=key, Body=body)
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 507, error
        return False
    return True


@case
def memory_and_descriptors_do_not_grow_with_the_bytes_stored(home: Path) -> None:
    """Segments of 4 MiB make 1.2 GiB look like 75 GiB."""
    with running(home / "data", segment_mib="4") as (s3, pid):
        def held(mib: int, start: int) -> tuple[int, int]:
            body = os.urandom(8 * MIB)
            for i in range(start, start + mib // 8):
                s3.put_object(Bucket="wear", Key=str(i), Body=body)
            status = dict(line.split(":") for line in Path(f"/proc/{pid}/status").read_text().splitlines())
            return int(status["RssAnon"].split()[0]) // 1024, len(os.listdir(f"/proc/{pid}/fd"))

        (memory, files), (more_memory, more_files) = held(120, 0), held(1080, 1000)
        assert more_memory < memory + 48, f"memory rose from {memory} to {more_memory} MiB, descriptors from {files} to {more_files}"
        assert more_files < files + 300, f"descriptors rose from {files} to {more_files}"


@case
def a_full_disk_takes_objects_again_after_scattered_deletes(home: Path) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g", "tmpfs", home], check=True)
    try:
        with running(home / "data") as (s3, _):
            body, count = os.urandom(MIB // 2), 0
            while stores(s3, str(count), body):
                count += 1
            deleted = range(0, count, 7)
            for i in deleted:
                s3.delete_object(Bucket="wear", Key=str(i))
            again = 0

            def half_is_back() -> bool:
                nonlocal again
                while stores(s3, f"again/{again}", body):
                    again += 1
                return again >= len(deleted) // 2

            assert poll(half_is_back, 120, 0.5), f"{len(deleted)} of {count} objects deleted; two minutes later {again} new ones fit"
    finally:
        subprocess.run(["umount", home], check=True)


@case
def a_server_starts_on_a_disk_that_another_program_keeps_full(home: Path) -> None:
    def fill(name: str) -> None:
        subprocess.run(["dd", "if=/dev/zero", f"of={home / name}", "bs=4k"], capture_output=True, check=False)

    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=256m", "tmpfs", home], check=True)
    try:
        with running(home / "data") as (s3, _):
            s3.put_object(Bucket="wear", Key="kept", Body=b"kept")
            fill("before-the-stop")
            time.sleep(3)
        fill("after-the-stop")
        with running(home / "data") as (s3, _):
            assert s3.get_object(Bucket="wear", Key="kept")["Body"].read() == b"kept"
    finally:
        subprocess.run(["umount", home], check=True)


@case
def verify_reports_a_missing_blob_segment(home: Path) -> None:
    with running(home / "data") as (s3, _):
        for i in range(20):
            s3.put_object(Bucket="wear", Key=str(i), Body=os.urandom(MIB))
    sorted((home / "data/log").glob("blob-*.seg"))[1].unlink()
    with running(home / "data"):
        verified = minikv(home / "data", "verify")
        assert verified.returncode == 1, verified.stdout.strip()


@case
def a_new_cluster_has_its_change_feed(home: Path) -> None:
    with running(home / "data", nodes=3) as (s3, _):
        port = int(s3.meta.endpoint_url.rsplit(":", 1)[1]) + 1
        basic = "Basic " + base64.b64encode(f"{ACCESS}:{SECRET}".encode()).decode()
        page = json.load(urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/kv/v1/wear", headers={"Authorization": basic})))
        assert "watch" in page, f"a range has no watch token: {page}"


@case
def lifecycle_rules_run_in_every_group_of_five_nodes(home: Path) -> None:
    with running(home / "data", nodes=5, lifecycle_day_seconds="2") as (s3, _):
        first = home / "data/node-0"
        assert poll(lambda: all(g["settled"] for g in json.loads(minikv(first, "cluster", "status", "--json").stdout)["groups"]), 90, 0.5)
        minikv(first, "rebalance", "--yes")
        for i in range(100):
            s3.put_object(Bucket="wear", Key=str(i), Body=b"x")
        rule = {"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
        s3.put_bucket_lifecycle_configuration(Bucket="wear", LifecycleConfiguration={"Rules": [rule]})

        def left() -> int:
            return int(s3.list_objects_v2(Bucket="wear")["KeyCount"])

        assert poll(lambda: left() == 0, 90, 0.5), f"{left()} of 100 objects are still there after 45 days"


def main() -> None:
    chosen, failed = [c for c in CASES if not sys.argv[2:] or any(word in c.__name__ for word in sys.argv[2:])], 0
    for function in chosen:
        with tempfile.TemporaryDirectory() as home:
            try:
                function(Path(home))
                print(f"ok    {function.__name__}", flush=True)
            except AssertionError as error:
                failed += 1
                print(f"FAIL  {function.__name__}: {error}", flush=True)
    print(f"{len(chosen) - failed} passed, {failed} failed")
    sys.exit(failed > 0)


main()
