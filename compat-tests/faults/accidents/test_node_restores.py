"""A node that starts from a copy of its disks harms neither the data nor the original."""

import time
from contextlib import ExitStack

from harness import until

from .cases import case
from .disk import KIB, MIB, copy_files
from .lab import Lab, form_store
from .node import Node, start_all
from .objects import Objects, in_parallel


@case(large_objects={"size": 300 * KIB}, drives={"size": 300 * KIB, "drives": 2}, crash={"crash": True}, five_nodes={"count": 5})
def restored_node_and_lagging_node_lose_no_write(lab: Lab, count: int = 3, size: int = 100, drives: int = 0, crash: bool = False) -> None:
    """The two are a majority that lacks acknowledged writes. The restored node may be repaired or rejected."""
    nodes = lab.cluster(count, drives)
    intact, restored, lagging = nodes[:3]
    # The outcome depends on which nodes lead, and on which win the elections.
    for _ in range(5):
        intact.run("rebalance", "--yes")
        snapshot, objects = restored.snapshot(), Objects()
        lagging.end(crash)
        objects.write(intact, 60, size)
        restored.kill()
        copy_files(snapshot, restored.root)

        in_parallel(Node.launch, [restored, lagging])
        is_accepted = restored.becomes_ready(30 * lab.patience)
        lagging.wait_until_ready(40 * lab.patience)
        time.sleep(10)
        objects.write(lagging, 120)
        objects.check(*(node for node in nodes if is_accepted or node is not restored), retry_seconds=60)
        if not is_accepted:
            assert all(restored.request("HEAD", url).status != 404 for url in objects.contents), "the rejected node reports objects as missing"
            return


@case(small_objects={"size": 100}, drives={"size": 2 * MIB, "drives": 2}, clean_shutdown={"crash": False})
def last_copy_of_acknowledged_writes_is_kept_and_reported(lab: Lab, size: int = 300 * KIB, drives: int = 0, crash: bool = True) -> None:
    """The only node that has the writes is down during the restore, so the other two continue without them."""
    holder, restored, lagging = lab.cluster(3, drives)
    lagging.end(crash=False)
    snapshot, objects = restored.snapshot(), Objects()
    objects.write(holder, 20, size)
    # The commit index is saved about once a second.
    time.sleep(3 * lab.patience)
    holder.end(crash)
    restored.kill()
    copy_files(snapshot, restored.root)
    start_all([restored, lagging])
    Objects().write(restored, 40)

    def is_reported() -> bool:
        return "diverged replica" in str(restored.report("summary")["health"]["problems"])

    for _ in range(2):
        holder.launch()
        lab.within(30, "the holder is reported", is_reported)
        holder.end(crash)
    exported = lab.home / "exported"
    holder.command("export", "data", str(exported), "--stopped", "--data-dir", str(holder.root / "data"))
    assert {f"/data/{path.name}": path.read_bytes() for path in exported.iterdir()}.items() >= objects.contents.items()

    lab.member(drives).start(restored.invitation(), "--replace", "1")
    assert not is_reported()


@case(peer_stopped={"stopped": 1}, standalone={"was_standalone": True})
def first_node_restored_to_when_it_was_alone_serves_nothing(lab: Lab, stopped: int = 0, was_standalone: bool = False) -> None:
    first, *others = [lab.member() for _ in range(3)]
    options = first.options
    first.options = ["--data-dir", str(first.root / "data")] if was_standalone else options
    form_store(first)
    first.require("PUT", "/data/key", b"old")
    snapshot = first.snapshot()
    if was_standalone:
        first.stop()
        first.options = options
        first.start()
    for node in others:
        node.start(first.invitation())
    until("the groups have settled", first.is_settled, 600, interval=1)
    first.require("PUT", "/data/key", b"new")
    for node in others[:stopped]:
        node.stop()
    first.kill()
    copy_files(snapshot, first.root)

    def assert_serves_nothing(seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            for method, body in ("GET", b""), ("PUT", b"lost"):
                response = first.request(method, "/data/key", body, timeout=0.3)
                assert not response.ok, f"{method} on the restored node: {response}"
            time.sleep(0.05)

    # The pause stands for the longest delay before the others redial.
    with ExitStack() as pauses:
        for node in others[stopped:]:
            pauses.enter_context(node.paused())
        first.launch()
        assert_serves_nothing(2)
    assert_serves_nothing(10)
    start_all(others[:stopped])
    assert others[-1].require("GET", "/data/key").body == b"new"


@case(first_node={"number": 1}, no_drives={"drives": 0}, five_nodes={"count": 5, "number": 5}, restarted={"starts": 3})
def clone_does_not_evict_the_original(lab: Lab, count: int = 3, number: int = 2, drives: int = 1, starts: int = 1) -> None:
    nodes, objects = lab.cluster(count, drives), Objects()
    original, clone = nodes[number - 1], lab.member(drives)
    copy_files(original.snapshot(), clone.root)
    objects.write(original, 40)
    for _ in range(starts):
        clone.kill()
        clone.launch()
        clone.becomes_ready(15)
    time.sleep(15)
    original.wait_until_ready(10 * lab.patience)
    objects.write(original, 10)
    objects.check(*nodes, retry_seconds=60)
