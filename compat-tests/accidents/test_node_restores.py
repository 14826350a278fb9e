"""A node that starts from a copy of its disks harms neither the data nor the original."""

import time

from .cases import case
from .disk import KIB, copy_files
from .lab import Lab
from .node import Node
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
