"""A single node must heal although something else has gone wrong too: a bad sector, a crash, or the loss of its data directory."""

import http.client
import os
import time
from contextlib import closing
from pathlib import Path

from harness import poll, until

from .cases import case
from .client import ROOT, sign
from .disk import KIB, MIB, Disk
from .lab import Lab
from .node import Node
from .objects import Objects, in_parallel
from .stores import data_fragments, restore_snapshot, store_on
from .versions import Versions, enable_versioning


def fragments(disks: list[Disk], slot: str = "??") -> list[Path]:
    """The largest comes first."""
    return sorted((path for disk in disks for path in disk.path.glob(f"fragments/*/*-{slot}-*")), key=os.path.getsize, reverse=True)


def take_snapshot(node: Node) -> None:
    node.command("drive", "snapshot", "set", "--interval", "1s")
    time.sleep(3)
    until("the snapshot is current", lambda: node.erasure()["snapshots"]["lag_seconds"] == 0)


def lose_data_directory_and_restore(node: Node) -> None:
    assert node.data_disk
    node.data_disk.erase()
    done = restore_snapshot(node)
    assert done.returncode == 0, done.stderr
    node.start()


@case(quick=False, six_drives={"count": 6, "dead": 2}, packed_later_and_mirrored={"size": 3 * MIB, "data_mib": 0})
def rebuild_passes_a_bad_sector(lab: Lab, count: int = 3, dead: int = 1, size: int = 5 * MIB, data_mib: int = 150) -> None:
    node = store_on(lab, [150] * count, data_mib)
    enable_versioning(node)
    versions = Versions(node, "backup", 8, size)
    node.command("drive", "flush")
    largest = fragments(node.drives, "00")[0]
    gone = [(node.drive_id(disk), disk) for disk in node.drives if not largest.is_relative_to(disk.path)][:dead]
    node.stop()
    with largest.open("r+b") as file:
        os.pwrite(file.fileno(), bytes(512), 8192)
    for _, disk in gone:
        disk.erase()
    node.start()
    for number, disk in gone:
        node.command("drive", "replace", number, str(disk.path), "--force")
    lost = versions.unreadable()
    assert 0 < len(lost) <= 4
    lab.within(60, "only the damaged objects count as unreadable", lambda: node.erasure()["unreadable_bytes"] == len(lost) * size)
    versions.delete(lost)
    lab.within(100, "the other objects have their redundancy", lambda: node.erasure()["drive_tolerance"] == dead)
    assert not versions.unreadable()


@case(quick=False, two_drives={"count": 2, "extra": 1}, mirrored={"count": 3, "data_mib": 0, "extra": MIB})
def one_long_fragment_does_not_stop_the_store(lab: Lab, count: int = 6, data_mib: int = 150, extra: int = 4096) -> None:
    node, objects = store_on(lab, [100] * count, data_mib), Objects()
    objects.write(node, 2, 5 * MIB)
    node.stop()
    with fragments(node.drives[-1:])[0].open("ab") as file:
        file.write(bytes(extra))
    node.start()
    objects.check(node)


@case(quick=False, packed_later={"count": 5, "share": 0.5, "size": MIB})
def half_full_store_heals_after_a_restore(lab: Lab, count: int = 6, share: float = 0.55, size: int = 5 * MIB) -> None:
    """A drive is lost with the data directory, and `drive purge` needs all drives."""
    node, objects = store_on(lab, [48] * count, rebuild_after_seconds=3), Objects()
    objects.write(node, int(node.drives[0].free() * data_fragments(node) * share) // size, size)
    node.command("drive", "flush")
    take_snapshot(node)
    node.stop()
    node.drives[0].erase()
    lose_data_directory_and_restore(node)
    lab.within(100, "nothing is degraded", lambda: node.erasure()["degraded_bytes"] == 0)
    objects.check(node)


@case(quick=False, packed_later={"count": 6, "scheme": "3+2", "size": MIB})
def restored_objects_are_not_called_damaged(lab: Lab, count: int = 4, scheme: str = "2+1", size: int = 5 * MIB) -> None:
    """Their packs are rewritten after the last snapshot that fits."""
    node, objects = store_on(lab, [60] * count, release_after_seconds=20), Objects()
    objects.write(node, 4, size)
    node.command("drive", "flush")
    take_snapshot(node)
    node.command("drive", "snapshot", "set", "--interval", "1h")
    old = fragments(node.drives)
    node.command("erasure", "set", scheme)
    until("the packs are converted", lambda: node.erasure()["converting_bytes"] == 0)
    for drive in node.drives:
        drive.fill(40 * KIB)
    poll(lambda: not any(map(Path.exists, old)), 50)
    node.end(crash=True)
    lose_data_directory_and_restore(node)
    first = in_parallel(lambda url: node.request("GET", url).status, objects.contents)
    assert 500 not in first, first
    objects.check(node, retry_seconds=15 * lab.patience)


@case(quick=False, four_drives={"count": 4, "size": 200 * KIB, "mib": 36})
def loose_objects_do_not_stop_snapshots(lab: Lab, count: int = 6, size: int = MIB, mib: int = 40) -> None:
    """The objects do not fit on one drive until they are packed."""
    node = store_on(lab, [48] * count, 300)
    Objects().write(node, mib * MIB // size, size)
    node.command("drive", "snapshot", "set", "--interval", "2s")
    lab.within(70, "the snapshot is current", lambda: node.erasure()["snapshots"]["lag_seconds"] == 0)


@case(quick=False)
def version_ids_are_not_reused(lab: Lab) -> None:
    """The drives are too full for a new snapshot, so the same one is restored each time."""
    node = store_on(lab, [40] * 3)
    enable_versioning(node)
    Objects().write(node, 2, 5 * MIB)
    take_snapshot(node)
    node.stop()
    for drive in node.drives:
        drive.fill(40 * KIB)
    issued: set[str] = set()
    for _ in range(3):
        lose_data_directory_and_restore(node)
        issued.update(Versions(node, "report", 30, 100).contents)
        node.end(crash=True)
    assert len(issued) == 90


@case(quick=False, mirrored={"count": 6, "data_mib": 0})
def crashed_upload_does_not_block_a_replacement(lab: Lab, count: int = 3, data_mib: int = 150) -> None:
    """Drives die one by one after the crash. All objects are rebuilt in between."""
    node, objects = store_on(lab, [100] * count, data_mib), Objects()
    with closing(http.client.HTTPConnection(node.s3)) as upload:
        target, headers = sign(node.s3, "s3", "PUT", "/data/unfinished", {"content-length": str(64 * MIB)}, time.time(), ROOT)
        upload.request("PUT", target, bytes(24 * MIB), headers)
        until("the upload has a pack", lambda: fragments(node.drives))
        objects.write(node, 2, 5 * MIB)
        parity, numbers = count - data_fragments(node), [node.drive_id(drive) for drive in node.drives]
        node.end(crash=True)
    for number, drive in list(zip(numbers, node.drives, strict=True))[: parity + 1]:
        drive.erase()
        node.start()
        node.command("drive", "replace", number, str(drive.path))
        objects.check(node)
        lab.within(40, "the rebuild ends", lambda: node.erasure()["drive_tolerance"] == parity)
        node.stop()
