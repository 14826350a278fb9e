"""The free space in the summary is within 10% of what then fits on real file systems."""

import random
import time
import uuid
from collections.abc import Sequence

from harness import until

from .cases import case
from .disk import MIB
from .lab import Lab, form_store
from .node import Node
from .stores import store_on


def fill(node: Node, size: int, limit: int = 1 << 40) -> list[str]:
    """Uploads `limit` bytes, or until every upload has been rejected for 30 seconds."""
    body, last_success = random.randbytes(size), time.monotonic()
    urls: list[str] = []
    while len(urls) * size < limit and time.monotonic() < last_success + 30:
        url = f"/data/{uuid.uuid4().hex}"
        if node.retry("PUT", url, body, seconds=40).ok:
            urls.append(url)
            last_success = time.monotonic()
        else:
            time.sleep(2)
    return urls


def free_bytes(node: Node) -> int:
    # Nodes measure their data directories every second.
    time.sleep(3)
    return int(until("the space is known", lambda: (space := node.report("summary")["space"])["usable_bytes"] and space, 60)["free_bytes"])


def check_promise(node: Node, size: int = 2 * MIB, deletes: bool = False) -> None:
    if deletes:
        for url in fill(node, size, free_bytes(node) * 2 // 3)[::2]:
            node.require("DELETE", url)
    promised = free_bytes(node)
    first = len(fill(node, size, promised // 3)) * size
    later = free_bytes(node)
    rest = len(fill(node, size)) * size
    left = free_bytes(node)
    print(f"  MiB promised and stored: {promised // MIB} and {(first + rest) // MIB}, later {later // MIB} and {rest // MIB}; {left // MIB} left")
    assert abs(promised - first - rest) <= (first + rest) / 10 and abs(later - rest) <= rest / 10 and left <= promised / 10
    assert node.report("summary")["health"]["state"] != "healthy"


@case(
    quick=False,
    # The estimate can be two segments too high, which must be well under 10% of the space that is left.
    deletes={"deletes": True, "data_mib": 500},
    mirrored={"sizes": [150] * 6, "data_mib": 0},
    mirrored_unequal={"sizes": [150, 150, 300, 450], "data_mib": 0},
    unequal={"sizes": [60, 60, 120, 120, 200, 300], "data_mib": 100},
    # The estimate can be five objects too low.
    spare={"sizes": [180, 180, 180, 300, 300, 300, 600], "data_mib": 100, "size": 5 * MIB},
    packed_deletes={"sizes": [100] * 6, "data_mib": 100, "deletes": True, "size": 5 * MIB},
)
def one_node(lab: Lab, sizes: Sequence[int] = (), data_mib: int = 300, size: int = 2 * MIB, deletes: bool = False) -> None:
    check_promise(store_on(lab, sizes, data_mib, release_after_seconds=900 if deletes else 1), size, deletes)


@case(quick=False, with_drives={"drives": 4, "mib": 400})
def default_reserves(lab: Lab, drives: int = 0, mib: int = 1024) -> None:
    node = lab.node()
    node.options = [str(lab.disk(node, mib).path) for _ in range(drives or 1)]
    form_store(node)
    check_promise(node, 8 * MIB)


@case(quick=False, direct={"size": 5 * MIB})
def drives_on_one_file_system(lab: Lab, size: int = 2 * MIB) -> None:
    lab.use_small_reserves()
    node = lab.node()
    disk = lab.disk(node, 900)
    for number in range(6):
        (path := disk.path / f"drive-{number}").mkdir()
        node.options.append(str(path))
    form_store(node)
    check_promise(node, size)


@case(
    quick=False,
    four_nodes={"machines": [[250]] * 4},
    with_drives={"machines": [[100, 80, 80], [100, 80, 160], [100, 160, 160]]},
    small_third={"machines": [[120, 100, 100], [120, 150, 150], [90]]},
    two_machines={"machines": [[100, 100, 100, 100], [100, 200, 200]]},
)
def cluster(lab: Lab, machines: Sequence[Sequence[int]] = ((300,), (250,), (150,))) -> None:
    """Each machine has the size of its data directory's disk, and then those of its drives, in MiB."""
    lab.use_small_reserves()
    first, *others = nodes = [lab.node() for _ in machines]
    for node, sizes in zip(nodes, machines, strict=True):
        node.options = ["--advertise-addr", node.rpc, "--zone", node.name]
        node.data_disk, *node.drives = (lab.disk(node, mib) for mib in sizes)
    if len(others) == 1:
        form_store(first)
        others[0].start(first.invitation())
    else:
        form_store(*nodes)
    check_promise(first)
