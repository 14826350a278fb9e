"""Packing, draining and rebuilding with few drives or little space, and what status says about them."""

import time

from harness import poll, until

from .cases import case
from .disk import KIB, MIB, Disk
from .lab import Lab, form_store
from .objects import Objects


@case(remove={"command": "remove"}, first_drive={"number": 1})
def retiring_a_drive_without_space_does_not_stop_writes(lab: Lab, command: str = "drain", number: int = 3) -> None:
    """The data fits on three drives as 2+1, but not on two as 1+1. The command may be rejected, or may wait."""
    node, objects = lab.node_with_disks(3, 200), Objects()
    form_store(node)
    for _ in range(5):
        objects.fill(node, 34, MIB, 25 * lab.patience)
        node.run("drive", "flush")
    lab.within(30, "the store accepts writes", lambda: objects.put(node, 10).ok)

    done = node.run("drive", command, str(number))
    if done.returncode != 0:
        assert "space" in done.stderr, f"the rejection does not give the reason: {done.stderr}"
    elif poll(lambda: objects.put(node, 10).status == 507, 70, interval=0.5):
        time.sleep(15)
    objects.write(node, 1, 10, retry_seconds=0)
    objects.check(node)


@case(six_drives={"drives": 6}, smaller_objects={"size": MIB}, xfs={"fs": "xfs"})
def loose_data_leaves_space_for_its_own_packs(lab: Lab, drives: int = 4, size: int = 4 * MIB, fs: str = "ext4") -> None:
    """360 MiB do not fit in the data directory, but their fragments need at most 180 of the 300 MiB on each drive."""
    node, objects = lab.node_with_disks(drives, 2048, fs), Objects()
    for drive in node.drives:
        drive.fill(leave=300 * MIB)
    form_store(node)
    stored = objects.fill(node, 360, size, 25 * lab.patience)
    assert stored == 360, f"the store is full at {stored} MiB, of which {node.erasure()['loose_bytes'] // MIB} are loose"
    node.command("drive", "flush")
    objects.check(node)


@case(five_nodes={"count": 5, "drives": 2})
def packs_of_a_dead_node_heal_with_a_narrower_scheme(lab: Lab, count: int = 4, drives: int = 3) -> None:
    lab.configure(rebuild_after_seconds=5)
    (first, dead, *_), objects = lab.cluster(count, drives), Objects()
    objects.write(first, 20, 300 * KIB)
    first.insist("drive", "flush")
    dead.kill()
    until("its drives are lost", lambda: sum(line["state"] == "lost" for line in first.erasure()["drives"]) >= drives, interval=2)
    lab.within(60, "the rebuild ends", lambda: first.erasure()["rebuilding_bytes"] == 0)
    lab.within(60, "nothing is degraded", lambda: first.erasure()["degraded_bytes"] == 0)
    objects.check(first, retry_seconds=60)


@case(with_packs={"drives": 2, "size": 300 * KIB}, first_node={"number": 1})
def removed_node_is_not_reported_as_a_failure(lab: Lab, drives: int = 1, number: int = 4, size: int = 100) -> None:
    nodes, objects = lab.cluster(4, drives), Objects()
    leaving, staying = nodes.pop(number - 1), nodes[0]
    objects.write(staying, 20, size)
    staying.insist("drive", "flush")
    staying.insist("cluster", "drain", str(number))
    staying.insist("cluster", "remove", str(number), seconds=150 * lab.patience)
    leaving.kill()
    time.sleep(3)  # A node counts as down after two seconds.
    lab.within(20, "status reports no failure", lambda: (text := staying.run("erasure", "status").stdout) and "FAILS" not in text)
    objects.check(staying, retry_seconds=60)


@case(separate={"separate": True}, xfs={"fs": "xfs", "mib": 320})
def small_objects_use_all_drives(lab: Lab, mib: int = 128, fs: str = "ext4", separate: bool = False) -> None:
    """120 MiB do not fit in the data directory."""
    node, objects = lab.node_with_disks(6, mib, fs, separate), Objects()
    form_store(node)
    stored = objects.fill(node, mib - 8, 48 * KIB, 40 * lab.patience)
    assert stored >= mib - 9, f"full at {stored} MiB; MiB free: {[drive.free() // MIB for drive in node.drives]}"
    assert node.erasure()["packed_bytes"] > 0
    assert len(node.command("drive", "ls")["data_dir_copies"]) == 3
    for drive in node.drives[4:]:
        drive.cut()
    objects.check(node, retry_seconds=30)


@case()
def moving_small_objects_leaves_space_for_a_checkpoint(lab: Lab) -> None:
    """Without a checkpoint, the log could never give up the objects that have moved."""
    node, objects = lab.node_with_disks(6, 128), Objects()
    form_store(node)
    objects.write(node, 600, 48 * KIB)
    mirrors = sorted(node.drives, key=Disk.free)[:3]
    for drive in mirrors:
        drive.fill(leave=2 * MIB)
    lab.within(20, "small objects move", lambda: node.erasure()["packed_bytes"] > 0)
    lab.within(40, "the store accepts writes", lambda: objects.put(node, 10).ok)
    assert "could not write a checkpoint" not in node.log.read_text()
    objects.check(node)
