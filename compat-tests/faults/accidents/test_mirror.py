"""The data directory of a single node survives power cuts, and damage to one of its copies."""

import random
import time
from concurrent.futures import ThreadPoolExecutor

from harness import until

from .cases import case
from .disk import KIB, MIB, copy_files
from .lab import Lab, form_store
from .objects import ENCRYPTED, Objects
from .stores import drives_with_mirror_copies, online_drives, packed_store


@case(xfs={"fs": "xfs"}, separate={"separate": True}, two_drives={"drives": 2}, three_drives={"drives": 3})
def power_cuts_lose_no_acknowledged_write(lab: Lab, drives: int = 6, fs: str = "ext4", separate: bool = False) -> None:
    lab.configure(pack_after_seconds=1)
    node, objects = packed_store(lab, drives, fs, separate)

    def upload() -> None:
        while node.is_running():
            objects.put(node, random.choice([100, 60 * KIB, 70 * KIB, MIB]))
            time.sleep(0.05)

    def cut_power_during_uploads() -> None:
        before = len(objects.contents)
        with ThreadPoolExecutor() as pool:
            clients = [pool.submit(upload) for _ in range(3)]
            try:
                until("an upload succeeds", lambda: len(objects.contents) > before)
                time.sleep(random.uniform(2, 3))
                for disk in node.disks:
                    disk.cut()
            finally:
                node.kill()
        for client in clients:
            client.result()

    for _ in range(3):
        cut_power_during_uploads()
        for disk in node.disks:
            disk.remount()
        node.start()
        objects.check(node)


@case(second_copy={"copy": 1}, large_objects={"size": 300 * KIB}, two_drives={"drives": 2}, four_drives={"drives": 4}, clean_stop={"crash": False})
def bit_rot_in_one_copy_does_not_spread(lab: Lab, drives: int = 3, size: int = 20 * KIB, copy: int = 0, crash: bool = True) -> None:
    node, objects = lab.node_with_disks(drives, 200), Objects()
    form_store(node)
    objects.write(node, 40, size)
    time.sleep(8)
    damaged = drives_with_mirror_copies(node)[copy]
    node.end(crash)

    samples, flips = [body[500:532] for body in objects.contents.values()][:5], 0
    for segment in damaged.path.glob("mirror/data/log/*.seg"):
        with segment.open("r+b") as file:
            content = file.read()
            for offset in [content.index(sample) for sample in samples if sample in content]:
                file.seek(offset)
                flips += file.write(bytes([content[offset] ^ 1]))
    assert flips, "the objects were not found in the log"
    node.start()
    objects.check(node)


@case(second_copy={"copy": 1}, two_drives={"drives": 2}, four_drives={"drives": 4}, clean_stop={"crash": False})
def zeroed_key_ring_does_not_replace_the_intact_one(lab: Lab, drives: int = 3, copy: int = 0, crash: bool = True) -> None:
    node, objects = packed_store(lab, drives)
    time.sleep(8)
    key_rings = [drive.path / "mirror/data/keyring.toml" for drive in drives_with_mirror_copies(node)]
    node.end(crash)
    damaged = key_rings.pop(copy)
    content = damaged.read_bytes()
    damaged.write_bytes(bytes(len(content)))
    node.start()
    objects.check(node)
    assert all(path.read_bytes() == content for path in key_rings), "an intact key ring was overwritten"


@case(four_drives={"drives": 4}, crash={"crash": True}, xfs={"fs": "xfs", "mib": 320})
def one_disk_grows_into_a_mirror(lab: Lab, drives: int = 2, fs: str = "ext4", mib: int = 200, crash: bool = False) -> None:
    node, objects = lab.node_with_disks(1, mib, fs), Objects()
    form_store(node)
    objects.write(node, 4, MIB)
    objects.write(node, 4, KIB, headers=ENCRYPTED)
    node.end(crash)
    node.drives += [lab.disk(node, mib, fs) for _ in range(drives - 1)]
    node.start()
    objects.check(node)

    lab.within(60, "a drive may fail", lambda: online_drives(node) == drives and node.erasure()["drive_tolerance"] > 0)
    node.drives[0].cut()
    objects.write(node, 4)
    objects.check(node, retry_seconds=60)


@case(second_copy={"copy": 1}, four_drives={"drives": 4}, clean_stop={"crash": False})
def drive_restored_from_a_snapshot_loses_no_write(lab: Lab, drives: int = 3, copy: int = 0, crash: bool = True) -> None:
    """Its copy of the data directory is outdated, although its checksums pass and the labels list it as in sync."""
    node, objects = packed_store(lab, drives)
    restored = drives_with_mirror_copies(node)[copy]
    snapshot = node.snapshot(restored)
    objects.write(node, 40)
    node.end(crash)
    copy_files(snapshot, restored.path)
    node.start()
    objects.check(node)
