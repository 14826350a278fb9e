"""A store that grows to two machines, to two and a small third, or that is founded with many."""

import shutil
import time
from pathlib import Path

from harness import until

from .cases import case
from .disk import KIB, MIB, Disk
from .lab import Lab, form_store
from .node import Node
from .objects import Objects
from .stores import restore_snapshot

# A new scheme takes effect after 20 seconds.
SETTLE_SECONDS = 30


def node_without_drives(lab: Lab, mib: int) -> tuple[Node, Disk]:
    node = lab.node()
    node.options = ["--advertise-addr", node.rpc, "--zone", node.name]
    node.data_disk = lab.disk(node, mib)
    return node, node.data_disk


def two_nodes(lab: Lab, drives: tuple[int, int], scheme: str = "", options: tuple[str, ...] = ()) -> tuple[Node, Node, Objects]:
    """Both packed and directly written objects are stored before and after the second node joins."""
    lab.configure(pack_after_seconds=2, release_after_seconds=2)
    (first,), second, objects = lab.cluster(1, drives[0]), lab.member(drives[1]), Objects()
    if scheme:
        first.insist("erasure", "set", scheme)
    for size in 300 * KIB, 5 * MIB:
        objects.write(first, 2, size)
    second.start(first.invitation(), *options)
    time.sleep(SETTLE_SECONDS)
    for size in 300 * KIB, 5 * MIB:
        objects.write(second, 2, size)
    until("nothing is being converted", lambda: not first.erasure()["converting_bytes"], interval=2)
    return first, second, objects


@case(
    quick=False,
    larger_second={"drives": (2, 6), "expected": "1+1"},
    one_drive={"drives": (1, 3), "expected": "1+2"},
    no_drives={"drives": (0, 3), "expected": None},
    set_scheme={"scheme": "2+1"},
    lower_parity={"drives": (4, 2), "options": ("--parity", "1"), "expected": "2+2"},
)
def second_node_is_not_needed_and_can_leave(
    lab: Lab, drives: tuple[int, int] = (3, 3), scheme: str = "", options: tuple[str, ...] = (), expected: str | None = "2+1"
) -> None:
    first, second, objects = two_nodes(lab, drives, scheme, options)
    second.stop()
    objects.check(first)
    second.start()
    assert first.erasure().get("scheme") == expected
    lab.within(20, "doctor warns", lambda: "node 2 receives no replica" in first.run("doctor", "--endpoint", f"http://{first.s3}").stdout)
    assert "only replica" in first.run("cluster", "remove", "1", "--force").stderr
    first.command("cluster", "drain", "2")
    first.insist("cluster", "remove", "2", seconds=60 * lab.patience)
    second.kill()
    objects.check(first)


@case(quick=False)
def snapshots_continue_beside_a_second_node(lab: Lab) -> None:
    first, second, objects = lab.node_with_disks(3, 320, separate=True), lab.member(3), Objects()
    assert first.data_disk
    first.options = ["--advertise-addr", first.rpc]
    form_store(first)
    second.start(first.invitation())
    first.command("drive", "snapshot", "set", "--interval", "1s", "--keys", "yes")
    objects.write(second, 2, 5 * MIB)
    until("the snapshot is current", lambda: (state := first.erasure()["snapshots"])["copies"] and not state["lag_seconds"], interval=1)
    first.kill()
    second.kill()
    shutil.rmtree(first.data_disk.path / "data")
    assert (done := restore_snapshot(first)).returncode == 0, done.stderr
    first.start()
    first.insist("cluster", "remove", "2", "--force")
    objects.check(first, retry_seconds=30)


@case(quick=False, unequal={"drives": (4, 1)})
def small_third_node_outlasts_an_outage(lab: Lab, drives: tuple[int, int] = (3, 3)) -> None:
    lab.use_small_reserves()
    lab.configure(rebuild_after_seconds=10)
    first, second, objects = lab.member(drives[0]), lab.member(drives[1]), Objects()
    third, disk = node_without_drives(lab, 192)
    form_store(first, second, third)
    assert objects.fill(first, 200, 5 * MIB, 60 * lab.patience) == 200, "the third node limits the capacity"

    second.kill()
    free, stored = disk.free() // MIB, objects.fill(first, 200, 5 * MIB, 20 * lab.patience)
    print(f"with {free} MiB free on the third node, {stored} MiB were stored, and {disk.free() // MIB} MiB are left")
    assert free // 3 < stored < free
    objects.fill(first, 200, 256 * KIB, 10)
    assert (response := objects.put(first, MIB, retry_seconds=60)).status == 507, str(response)
    objects.write(first, 200, 16 * KIB, retry_seconds=10)
    objects.check(first, retry_seconds=30)

    second.start()
    lab.within(120, "the third node has space again", lambda: disk.free() // MIB > free // 2 and first.erasure()["node_tolerance"])
    first.kill()
    objects.write(second, 2, 5 * MIB)
    objects.check(second, retry_seconds=60)


@case(quick=False)
def third_node_needs_little_space_and_memory(lab: Lab) -> None:
    """With the default settings. The manual quotes what this prints."""
    first, (third, disk), objects = lab.member(3), node_without_drives(lab, 2048), Objects()
    empty = disk.free()
    form_store(first, lab.member(3), third)
    started = disk.free()
    objects.write(first, 100, 5 * MIB)
    assert third.process
    peak_kib = int(Path(f"/proc/{third.process.pid}/status").read_text().split("VmHWM:")[1].split()[0])
    print(f"{(empty - started) // MIB} MiB used at the start, {(empty - disk.free()) // MIB} after 500 MiB of uploads; peak RSS {peak_kib // KIB} MiB")
    assert started - disk.free() < 250 * MIB and peak_kib * KIB < 512 * MIB


@case(quick=False)
def nine_founders_get_32_groups(lab: Lab) -> None:
    nodes = [lab.member() for _ in range(9)]
    for node in nodes:
        node.options += ["--initial-nodes", ",".join(other.http for other in nodes)]
        node.launch()
    founder = min(nodes, key=lambda node: node.http)
    founder.wait_until_ready()
    assert len(founder.report("cluster?partial=true")["groups"]) == 1 + 32
