"""What the operator does. Each action begins with a healthy store, causes an accident, and follows the manual to end it.

Always true:
* no more drives or nodes lose their data than status has just reported as tolerable;
* a node is restored only while a node with every write is running, and a single node is never restored as a whole;
* at most one clock is wrong;
* no command uses `--force` or `--accept-data-loss`.
"""

import time
from collections.abc import Callable
from pathlib import Path

from harness import until

from .deployment import Deployment, say
from .disk import MIB, Disk, copy_files, execute
from .node import CLOCK_DELAY, DAY, HOUR, YEAR, Node, start_all

Action = Callable[[Deployment], None]


def shut_down(store: Deployment, node: Node) -> None:
    crash = store.sometimes()
    say(f"  {'kill' if crash else 'stop'} {node}")
    node.end(crash)


def cut_power(nodes: list[Node]) -> None:
    say(f"  cut the power of {', '.join(map(str, nodes))}")
    for node in nodes:
        node.end(crash=True)
        for disk in node.disks:
            disk.cut()
    for node in nodes:
        for disk in node.disks:
            disk.remount()


def roll_back(disk: Disk, snapshot: Path) -> None:
    copy_files(snapshot, disk.path)
    execute("sync", "--file-system", disk.path)


def verify(store: Deployment, node: Node, *arguments: str) -> None:
    say(f"  verify {node}")
    node.insist("verify", *arguments, seconds=store.timeout)
    say(f"  {node} has no damage")


def attach(store: Deployment, node: Node, disk: Disk, replaces: str | None = None) -> None:
    """A command that timed out may have taken effect, and then cannot be repeated."""
    command = ["drive", "replace", replaces, str(disk.path)] if replaces else ["drive", "add", str(disk.path)]

    def is_attached() -> bool:
        if (done := node.run(*command)).returncode == 0:
            return True
        say(f"  {done.stderr.strip()}")
        time.sleep(10)
        return bool((line := node.drive_line(disk)) and str(line["id"]) != replaces)

    say(f"  replace drive {replaces} with {disk}" if replaces else f"  add {disk}")
    store.wait(f"{disk} is a drive", is_attached)
    node.drives.append(disk)


def add_drive(store: Deployment) -> None:
    if len(store.drives()) >= store.max_drives:
        drain_drive(store)
    node = min(store.nodes, key=lambda node: (len(node.drives), store.chance.random()))
    attach(store, node, store.new_disk(node))


def retire_drive(store: Deployment, drain: bool) -> None:
    # Otherwise, a store would stay at its minimum, because two actions take a drive away and only one adds one.
    if len(store.drives()) <= store.min_drives:
        for _ in range(store.chance.randint(1, 3)):
            add_drive(store)
        store.wait_for_health()
    node = max(store.nodes, key=lambda node: (len(node.drives), store.chance.random()))
    disk = store.chance.choice(node.drives)
    number = node.drive_id(disk)
    if drain:
        say(f"  drain drive {number}, {disk}")
        node.insist("drive", "drain", number)
        if store.sometimes():
            time.sleep(store.chance.uniform(0, 3))
            cut_power([node])
            node.start()
        store.wait(f"drive {number} is drained", lambda: node.drive_line(disk)["state"] == "drained")
    say(f"  remove drive {number}, {disk}")
    node.insist("drive", "remove", number)
    node.drives.remove(disk)
    store.wait_for_health()
    disk.discard()


def drain_drive(store: Deployment) -> None:
    retire_drive(store, drain=True)


def remove_drive(store: Deployment) -> None:
    retire_drive(store, drain=False)


def lose_drives(store: Deployment) -> None:
    """Up to as many drives fail as status allows. Some return, and the others are replaced."""
    candidates = store.chance.sample(store.drives(), len(store.drives()))
    numbers = {disk: node.drive_id(disk) for node, disk in candidates}
    tolerance = until("a drive may fail", lambda: store.nodes[0].erasure()["drive_tolerance"], store.timeout, interval=2)
    failed = candidates[: store.chance.choice([1, tolerance, tolerance])]
    for _, disk in failed:
        say(f"  fail drive {numbers[disk]}, {disk}; {tolerance} of {len(candidates)} may fail")
        disk.cut()
    store.wait_for_writes()
    for node, disk in failed:
        node.erasure()  # Probes the drives, in case no request has used this one.
        disk.unmount()
    store.check_all()
    for node, disk in failed:
        if store.sometimes():
            say(f"  mount {disk} again")
            disk.mount()
        else:
            disk.discard()
            node.drives.remove(disk)
            attach(store, node, store.new_disk(node, disk.path if store.sometimes() else None), numbers[disk])


def remount(store: Deployment) -> None:
    """The drives of a node move to new paths, to each other's, or to those of removed drives. One may be forgotten."""
    node = store.chance.choice(store.nodes)
    shut_down(store, node)
    for disk in node.drives:
        disk.unmount()
    paths = [path for path in sorted(node.root.iterdir()) if not path.is_mount()]
    for path in paths:
        assert not any(path.iterdir()), f"the server wrote to the bare mount point {path}"
    paths += [node.root / f"mount-{len(paths)}-{index}" for index in range(2)]
    for disk, path in zip(node.drives, store.chance.sample(paths, len(node.drives)), strict=True):
        say(f"  move {disk} to {path.name}")
        disk.mount(path)
    store.chance.shuffle(node.drives)
    if store.sometimes():
        node.start()
        return
    forgotten = store.chance.choice(node.drives)
    say(f"  start without mounting {forgotten}")
    forgotten.unmount()
    node.start()
    store.wait_for_writes()
    store.check_sample()
    assert not any(forgotten.path.iterdir()), f"the server wrote to the bare mount point {forgotten.path}"
    forgotten.mount()


def freeze(store: Deployment) -> None:
    node = store.chance.choice(store.nodes)
    disk, seconds = store.chance.choice(node.disks), store.chance.choice([3, 15, 45])
    say(f"  freeze the {'data disk' if disk is node.data_disk else 'drive'} {disk} for at least {seconds} s")
    with disk.frozen():
        time.sleep(seconds)
        if seconds > 30:
            store.wait_for_writes()
            store.check_sample(store.others(node))


def fill(store: Deployment) -> None:
    """Another program fills a disk. Writes may fail, but reads must continue."""
    node = store.chance.choice(store.nodes)
    disk, mib = store.chance.choice(node.disks), store.chance.choice([0, 0, 1, 20])
    say(f"  leave {mib} MiB free on the {'data disk' if disk is node.data_disk else 'drive'} {disk}")
    filler = disk.fill(leave=mib * MIB)
    time.sleep(store.chance.uniform(10, 30))
    store.check_sample(store.others(node))
    filler.unlink()
    execute("sync", "--file-system", disk.path)  # A power cut must not bring the file back.


def power_cut(store: Deployment) -> None:
    """One node or all lose power, sometimes again while they start."""
    nodes = store.nodes if store.sometimes() else [store.chance.choice(store.nodes)]
    cut_power(nodes)
    if len(nodes) < len(store.nodes):
        store.wait_for_writes()
        store.check_sample(store.others(nodes[0]))
    if store.sometimes():
        for node in nodes:
            node.launch()
        time.sleep(store.chance.uniform(0, 2))
        cut_power(nodes)
    start_all(nodes, store.timeout)


def restore_drive(store: Deployment) -> None:
    node, disk = store.chance.choice(store.drives())
    say(f"  take a snapshot of {disk}")
    snapshot = node.snapshot(disk)
    store.wait_for_writes(40)
    store.wait_for_health()
    shut_down(store, node)
    roll_back(disk, snapshot)
    node.start()
    store.check_sample()
    # Status cannot count outdated blocks of a mirror copy until they are read.
    verify(store, node, "--deep")


def clone_drive(store: Deployment) -> None:
    """A stale copy of a drive is offered to its node as a new drive."""
    node, disk = store.chance.choice(store.drives())
    clone = store.new_disk(node)
    say(f"  copy {disk} to {clone}, and try to add it")
    roll_back(clone, node.snapshot(disk))
    store.wait_for_writes()
    store.wait_for_health()
    assert node.run("drive", "add", str(clone.path)).returncode != 0, "the clone of an online drive was added"
    store.wait_for_writes()
    clone.discard()


def change_clock(store: Deployment) -> None:
    """A clock is wrong for a while. It changes, and is corrected, either during a restart or while the node runs."""
    node = store.chance.choice(store.nodes)

    def set_clock(offset: int) -> None:
        if restarts := store.sometimes():
            shut_down(store, node)
        say(f"  set the clock of {node} to {offset / DAY:+.1f} days")
        node.set_clock(offset)
        if restarts:
            node.launch()
        time.sleep(CLOCK_DELAY)
        store.wait(f"{node} listens", lambda: node.is_ready() or node.request("GET", "/admin/v1/status").status)

    error = store.chance.choice([2 * HOUR, 100 * DAY, 10 * YEAR, -2 * HOUR, -10 * YEAR])
    set_clock(error)
    time.sleep(store.chance.choice([10, 75]))  # Lifecycle rules are applied once a minute.
    store.wait_for_writes()
    store.check_sample(store.others(node))
    set_clock(0)
    if not store.is_cluster and 0 < error < 7 * DAY:
        # The node may have taken the error for downtime, and the correction for the error.
        node.insist("clock", "confirm", "--yes")
    store.wait("all nodes trust their time", lambda: all(one.report("clock")["trusted"] for one in store.nodes))


def node_id(node: Node) -> str:
    return str(node.report("cluster")["this"])


def discard_node(store: Deployment, node: Node) -> None:
    store.nodes.remove(node)
    node.kill()
    for disk in node.disks:
        disk.discard()


def replace_node(store: Deployment, node: Node, number: str) -> None:
    discard_node(store, node)
    store.wait_for_writes(20)
    store.check_all()
    time.sleep(5)  # A node can be replaced only after the others have missed it.
    new = store.new_node(len(node.drives))
    say(f"  replace {node} with {new}")
    new.start(store.nodes[0].invitation(), "--replace", number)
    store.nodes.append(new)


def lose_node(store: Deployment) -> None:
    node = store.chance.choice(store.nodes)
    say(f"  destroy {node} and its disks")
    replace_node(store, node, node_id(node))


def drain_node(store: Deployment) -> None:
    """A new node joins, and another is drained and removed."""
    old = store.chance.choice(store.nodes)
    number, new = node_id(old), store.new_node(len(old.drives))
    say(f"  add {new}, and drain {old}")
    new.start(old.invitation())
    store.nodes.append(new)
    new.insist("cluster", "drain", number)
    new.insist("cluster", "remove", number, seconds=store.timeout)
    discard_node(store, old)


def restore_node(store: Deployment) -> None:
    """A node returns to a snapshot of its disks, sometimes while another node lacks the same writes."""
    node, *lagging = store.chance.sample(store.nodes, store.chance.choice([1, 2]))
    say(f"  take a snapshot of {node}")
    snapshot = node.snapshot()
    store.wait_for_health()
    for other in lagging:
        shut_down(store, other)
    store.wait_for_writes(40)
    shut_down(store, node)
    for disk in node.disks:
        roll_back(disk, snapshot / disk.path.name)
    node.launch()
    start_all(lagging, store.timeout)
    assert node.becomes_ready(store.timeout), f"{node} did not catch up"
    verify(store, node)


def clone_node(store: Deployment) -> None:
    """A stale copy of a running node starts at another address."""
    node, clone = store.chance.choice(store.nodes), store.lab.node()
    say(f"  start {clone} from a snapshot of {node}")
    snapshot = node.snapshot()
    store.wait_for_writes()
    store.wait_for_health()
    # As on a cloned machine, it finds the copies at the original paths.
    wrapper = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" "$1" && shift && exec "$@"', str(snapshot), str(node.root)]
    clone.launch("--advertise-addr", clone.rpc, "--zone", node.name, *node.storage_options(), wrapper=wrapper)
    assert not clone.becomes_ready(store.timeout) and not clone.is_running(), f"the clone of {node} was not rejected"
    assert any(snapshot.glob("*/data/duplicate")), f"{clone} has exited for another reason: {clone.log.read_text()[-500:]}"


ACTIONS: list[Action] = [add_drive, drain_drive, remove_drive, lose_drives, remount, freeze, fill, power_cut, restore_drive, clone_drive, change_clock]
CLUSTER_ACTIONS: list[Action] = [lose_node, drain_node, restore_node, clone_node]
