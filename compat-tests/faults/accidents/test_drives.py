"""Drives of a single node that move, fail or hang."""

import shutil
import time

from harness import until

from .cases import case
from .disk import KIB
from .lab import Lab
from .stores import online_drives, packed_store


@case(separate={"separate": True}, xfs={"fs": "xfs"}, mirror_copy={"index": 0})
def status_responds_while_a_drive_hangs(lab: Lab, index: int = 3, fs: str = "ext4", separate: bool = False) -> None:
    lab.configure(pack_after_seconds=1)
    node, objects = packed_store(lab, 4, fs, separate)
    with node.drives[index].frozen():
        objects.write(node, 8, 300 * KIB, retry_seconds=0)
        time.sleep(45)
        began = time.monotonic()
        drives, status = node.run("drive", "ls"), node.run("erasure", "status")
        elapsed = time.monotonic() - began
        assert elapsed < 20, f"two status commands took {elapsed:.0f} s"
        assert drives.stdout and status.stdout, drives.stderr + status.stderr
    objects.check(node)


@case(separate={"separate": True}, one_of_four={"drives": 4, "removed": 1}, crash={"crash": True})
def drive_is_used_at_the_path_of_a_removed_drive(lab: Lab, drives: int = 5, removed: int = 2, separate: bool = False, crash: bool = False) -> None:
    node, objects = packed_store(lab, drives, separate=separate)
    for number in map(node.drive_id, node.drives[:removed]):
        node.command("drive", "drain", number)
        until("the drive is drained", lambda: any(line["state"] == "drained" for line in node.erasure()["drives"]), interval=1)
        node.command("drive", "remove", number)
    time.sleep(12)  # The mirror leaves the removed drives in the background.
    node.end(crash)

    paths = [drive.path for drive in node.drives]
    for drive in node.drives:
        drive.unmount()
    del node.drives[:removed]
    for drive, path in zip(node.drives, paths, strict=False):
        drive.mount(path)
    node.start()
    lab.within(15, "the remaining drives are online", lambda: online_drives(node) == len(node.drives))
    objects.check(node)


@case(separate={"separate": True}, first_of_six={"drives": 6, "index": 0}, crash={"crash": True})
def bare_mount_point_is_not_formatted_after_a_move(lab: Lab, drives: int = 4, index: int = -1, separate: bool = False, crash: bool = False) -> None:
    node, objects = packed_store(lab, drives, separate=separate)
    node.end(crash)
    for drive in node.drives:
        drive.unmount()
        drive.mount(drive.path.with_suffix(".moved"))
    forgotten = node.drives[index]
    forgotten.unmount()
    node.start()
    objects.check(node)
    assert online_drives(node) < drives and not any(forgotten.path.iterdir()), "the bare mount point was formatted"
    forgotten.mount()
    lab.within(60, "the missing drive is online", lambda: online_drives(node) == drives)


@case(ext4={"fs": "ext4"}, separate={"separate": True}, last_drive={"index": 3})
def failed_drive_is_remounted_without_a_restart(lab: Lab, index: int = 0, fs: str = "xfs", separate: bool = False) -> None:
    node, objects = packed_store(lab, 4, fs, separate)
    failed = node.drives[index]
    failed.cut()
    objects.write(node, 4, KIB, retry_seconds=0)
    node.run("drive", "ls")
    lab.within(30, "the server has closed its files on the drive", failed.try_unmount)
    failed.mount()
    lab.within(60, "nothing is degraded", lambda: online_drives(node) == 4 and node.erasure()["degraded_bytes"] == 0)
    objects.check(node)


@case(two_drives={"drives": 2})
def status_warns_of_an_unprotected_data_directory(lab: Lab, drives: int = 4) -> None:
    """A status that promises redundancy without naming the data directory must hold for that disk too."""
    node, objects = packed_store(lab, drives, separate=True)
    if node.erasure()["drive_tolerance"] > 0 and "data directory" not in node.run("erasure", "status").stdout:
        node.stop()
        assert node.data_disk
        shutil.rmtree(node.data_disk.path / "data")
        node.start()
    objects.check(node)
