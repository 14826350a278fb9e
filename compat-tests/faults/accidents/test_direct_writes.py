"""Uploads that go straight to the drives, while a drive fails or the power is cut."""

import filecmp
import os
import random
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from harness import until

from .actions import cut_power
from .cases import case
from .client import ACCESS, SECRET
from .disk import MIB
from .lab import Lab, form_store
from .node import Node
from .objects import ENCRYPTED, Objects

UPLOADERS = 3


def direct_store(lab: Lab, mib: int, fs: str, separate: bool) -> tuple[Node, Objects]:
    node, objects = lab.node_with_disks(6, mib, fs, separate), Objects()
    form_store(node)
    node.command("drive", "flush")
    objects.write(node, 2, 4 * MIB + 1)
    objects.write(node, 2, 9 * MIB, headers=ENCRYPTED)
    status = node.erasure()
    assert status["loose_bytes"] == 0 and status["packed_bytes"] > 26 * MIB, status
    return node, objects


@contextmanager
def uploading(node: Node, objects: Objects) -> Iterator[list[int]]:
    """Keeps several uploads in flight, and yields their statuses."""
    done = threading.Event()
    statuses: list[int] = []

    def upload() -> None:
        while not done.is_set() and node.is_running() and len(statuses) < 18:
            statuses.append(objects.put(node, random.randint(5 * MIB, 9 * MIB)).status)

    with ThreadPoolExecutor(UPLOADERS) as pool:
        uploaders = [pool.submit(upload) for _ in range(UPLOADERS)]
        try:
            until("some uploads have finished", lambda: len(statuses) >= UPLOADERS, interval=0.01)
            yield statuses
        finally:
            done.set()
    for uploader in uploaders:
        uploader.result()


@case(separate={"separate": True}, xfs={"fs": "xfs"}, mirror_copy={"index": 0}, frozen={"is_frozen": True})
def no_upload_fails_when_a_drive_does(lab: Lab, index: int = 5, fs: str = "ext4", separate: bool = False, is_frozen: bool = False) -> None:
    node, objects = direct_store(lab, 512, fs, separate)
    with uploading(node, objects) as statuses:
        wanted = len(statuses) + 2 * UPLOADERS
        if is_frozen:
            with node.drives[index].frozen():
                until("uploads continue", lambda: len(statuses) >= wanted)
        else:
            node.drives[index].cut()
            until("uploads continue", lambda: len(statuses) >= wanted)
    assert set(statuses) == {200}, statuses
    objects.check(node)


@case(separate={"separate": True}, xfs={"fs": "xfs"})
def power_cut_during_uploads_loses_none_that_was_acknowledged(lab: Lab, fs: str = "ext4", separate: bool = False) -> None:
    node, objects = direct_store(lab, 512, fs, separate)
    for _ in range(2):
        with uploading(node, objects):
            cut_power([node])
        node.start()
    # Only now does the parity have to be right.
    for drive in node.drives[4:]:
        drive.cut()
    objects.check(node, retry_seconds=30)


@case()
def backup_and_export_work_without_two_drives(lab: Lab) -> None:
    node, objects = direct_store(lab, 512, "ext4", separate=True)
    vault, exported, restored = lab.home / "vault", lab.home / "exported", lab.node()
    for drive in node.drives[:2]:
        drive.cut()
    node.command("backup", str(vault))
    node.end(crash=True)
    node.command("export", "data", str(exported), "--stopped", *node.storage_options())
    assert {f"/data/{file.name}": file.read_bytes() for file in exported.glob("[!.]*")} == objects.contents
    restored.options = ["--data-dir", str(restored.root / "data"), "--drives", str(restored.root / "drive-{1...6}")]
    subprocess.run([restored.binary, "restore", str(vault), *restored.options], env=restored.environment, stdout=subprocess.DEVNULL, check=True)
    restored.start()
    objects.check(restored)


@case(five_gib={"mib": 5120})
def aws_cli_copies_a_file_while_a_drive_is_cut_off(lab: Lab, mib: int = 96) -> None:
    node, _ = direct_store(lab, 512 + 3 * mib // 2, "ext4", separate=True)
    source, copy = lab.home / "source", lab.home / "copy"
    with source.open("wb") as file:
        for _ in range(mib):
            file.write(os.urandom(MIB))
    # Without retries, which would hide a failed part.
    env = lab.environment | {"AWS_ACCESS_KEY_ID": ACCESS, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_MAX_ATTEMPTS": "1", "AWS_EC2_METADATA_DISABLED": "true"}
    aws = ["aws", "--endpoint-url", f"http://{node.s3}", "--region", "us-east-1", "s3", "cp", "--only-show-errors"]
    drive = node.drives[2]
    free = drive.free()
    with subprocess.Popen([*aws, str(source), "s3://data/file"], env=env) as upload:
        until("a third is on the drives", lambda: free - drive.free() > mib * MIB // 12, 900, interval=0.01)
        drive.cut()
    assert upload.returncode == 0
    subprocess.run([*aws, "s3://data/file", str(copy)], env=env, check=True)
    assert filecmp.cmp(source, copy, shallow=False)
