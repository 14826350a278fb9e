"""Three properties that the operator test checks on a store with unequal drives, as it grows from one node to three.

1. No command without `--force` lowers the number of failures that existing data survives, unless it warns first.
2. Every readable object regains full redundancy once enough drives and space exist.
3. While live data is below 75% of the usable space, a retried upload succeeds.
"""

import os
import random
import time
from collections.abc import Callable

from harness import until

from .deployment import say
from .disk import KIB, MIB, Disk
from .lab import Lab, form_store
from .node import Node
from .objects import Objects, in_parallel

DRIVE_MIB = 64, 96, 256
# Smaller than the space that is churned, so that it cannot hide full drives.
DATA_MIB = 128
# A new scheme takes effect after 20 seconds.
SETTLE_SECONDS = 25
RETRY_SECONDS = 120


class GrowingStore:
    def __init__(self, lab: Lab, seed: int, timeout: float) -> None:
        self.lab, self.chance, self.timeout, self.objects = lab, random.Random(seed), timeout, Objects()
        lab.configure(overlay_mib=4, segment_mib=4, release_after_seconds=60)
        self.nodes: list[Node] = []
        self.sizes: dict[Disk, int] = {}
        self.first = self.new_node(self.chance.randint(3, 4))
        form_store(self.first)
        self.write()

    def new_drive(self, node: Node, mib: int) -> Disk:
        node.drives.append(disk := self.lab.disk(node, mib))
        self.sizes[disk] = disk.free()
        return disk

    def new_node(self, drives: int) -> Node:
        self.nodes.append(node := self.lab.node())
        node.options = ["--advertise-addr", node.rpc, "--zone", node.name]
        node.data_disk = self.lab.disk(node, DATA_MIB)
        for mib in self.chance.sample(DRIVE_MIB * 2, drives):
            self.new_drive(node, mib)
        say(f"{node} has drives of {[self.sizes[disk] // MIB for disk in node.drives]} MiB")
        return node

    def write(self) -> None:
        self.objects.write(self.first, 1, 5 * MIB, retry_seconds=RETRY_SECONDS)
        self.objects.write(self.first, 20, 100 * KIB, retry_seconds=RETRY_SECONDS)
        self.first.insist("drive", "flush")

    def used_drives(self) -> list[tuple[Node, Disk]]:
        paths = {line["path"] for line in self.first.erasure()["drives"] if line["fragments"]}
        return [(node, disk) for node in self.nodes for disk in node.drives if str(disk.path) in paths]

    def scheme(self) -> tuple[int, int]:
        data, parity = self.first.erasure()["scheme"].split("+")
        return int(data), int(parity)

    def tolerance(self) -> dict[str, int]:
        status = self.first.erasure()
        return {kind: status[f"{kind}_tolerance"] for kind in ("drive", "node")}

    def wait_for_redundancy(self) -> None:
        def is_complete() -> bool:
            status = self.first.erasure()
            is_busy = any(status[f"{what}_bytes"] for what in ("degraded", "unreadable", "rebuilding", "converting"))
            return not is_busy and (len(self.nodes) < 3 or status["node_tolerance"] > 0)

        until("property 2: all objects have full redundancy", is_complete, self.timeout, interval=2)

    def keeps_tolerance(self, change: Callable[[], str]) -> None:
        """`change` returns its warnings."""
        before, warnings = self.tolerance(), change()
        time.sleep(SETTLE_SECONDS)
        self.wait_for_redundancy()
        for kind, now in self.tolerance().items():
            assert now >= before[kind] or f"{kind} failures" in warnings, f"property 1: {now} instead of {before[kind]} {kind}s may fail, without a warning"

    def command(self, node: Node, *arguments: str) -> None:
        def run() -> str:
            done = node.run(*arguments)
            say(f"  {' '.join(arguments)}: {' '.join((done.stderr + done.stdout).split())}")
            return "" if done.returncode else done.stderr

        self.keeps_tolerance(run)

    def grow(self) -> None:
        def join() -> str:
            self.new_node(self.chance.choice([2, 3, 5] if len(self.nodes) == 1 else [0, 1])).start(self.first.invitation())
            return ""

        self.keeps_tolerance(join)
        self.write()
        # The status counts failures, but does not say which nodes are needed.
        for node in self.nodes if len(self.nodes) > 2 else self.nodes[1:]:
            say(f"  property 1: read everything without {node}")
            node.stop()
            self.objects.check(next(other for other in self.nodes if other is not node), retry_seconds=30)
            node.start()
            self.wait_for_redundancy()

    def usable_bytes(self) -> int:
        """Each drive holds at most one fragment of a pack, and each of three nodes at most M."""
        data, parity = self.scheme()
        nodes, per_node = (self.nodes, parity) if len(self.nodes) > 2 else ([self.first], data + parity)
        sizes = [[self.sizes[disk] for disk in node.drives] for node in nodes]
        if sum(map(len, sizes)) > data + parity:
            # Space is reserved for rebuilding the fullest drive.
            share = 1 - max(size for own in sizes for size in own) / sum(map(sum, sizes))
            sizes = [[int(size * share) for size in own] for own in sizes]
        slot = MIB
        while sum(min(per_node * slot, sum(min(size, slot) for size in own)) for own in sizes) >= (data + parity) * slot:
            slot += MIB
        return data * (slot - MIB)


def commands_warn_first(store: GrowingStore) -> None:
    node, disk = store.chance.choice(store.used_drives())
    store.command(node, "drive", "drain", node.drive_id(disk))
    store.command(node, "drive", "add", str(disk.path))
    store.command(node, "erasure", "set", store.chance.choice(["1+1", "2+1"]))
    store.command(node, "erasure", "set", "auto")


def redundancy_returns(store: GrowingStore) -> None:
    """As many drives die as may, and another has a bad sector in a pack of several objects."""
    first, doomed = store.first, Objects()
    doomed.write(first, 200, 70 * KIB, retry_seconds=RETRY_SECONDS)
    first.insist("drive", "flush")
    (_, damaged), *dead = store.chance.sample(store.used_drives(), 1 + store.tolerance()["drive"])
    numbers = [node.drive_id(disk) for node, disk in dead]
    files = [(file.stat().st_size, file) for file in damaged.path.glob("fragments/**/*") if file.is_file()]
    with max(files, key=lambda entry: (entry[0] < MIB, entry[0]))[1].open("r+b") as file:
        file.write(bytes(512))
        file.flush()
        os.fsync(file.fileno())
    for _, disk in dead:
        disk.cut()
    for (node, disk), number in zip(dead, numbers, strict=True):
        say(f"  replace {disk}")
        node.drives.remove(disk)
        node.insist("drive", "replace", number, str(store.new_drive(node, disk.image.stat().st_size // MIB).path), "--force")
    everything = store.objects.contents | doomed.contents
    lost = [url for url in everything if not first.retry("GET", url, seconds=5).ok]
    say(f"  the bad sector has cost {len(lost)} objects")
    assert len(lost) <= 2 * store.scheme()[0], f"one bad sector made {len(lost)} objects unreadable"

    def only_lost_objects_lack_redundancy() -> bool:
        status = first.erasure()
        return bool(status["degraded_bytes"] + status["unreadable_bytes"] <= sum(len(everything[url]) for url in lost))

    until("property 2: the readable objects have full redundancy", only_lost_objects_lack_redundancy, store.timeout, interval=2)
    for url in {*lost, *doomed.contents}:
        first.require("DELETE", url)
        store.objects.contents.pop(url, None)
    store.wait_for_redundancy()


def uploads_succeed(store: GrowingStore) -> None:
    """Fills the store to just under 75%, and then replaces a fifth of the data eight times."""
    first, churned = store.first, Objects()
    limit = store.usable_bytes() * 74 // 100 - sum(map(len, store.objects.contents.values()))
    say(f"  keep {limit // MIB} MiB of new objects")

    def delete(urls: list[str]) -> None:
        for url in urls:
            first.require("DELETE", url)
            del churned.contents[url]

    def upload(size: int) -> None:
        # Like an SDK, this retries 503 but not 507.
        response = churned.put(first, size, retry_seconds=RETRY_SECONDS)
        assert response.ok, f"property 3: an upload failed below 75%: {response}"

    for _ in range(9):
        delete(store.chance.sample(list(churned.contents), len(churned.contents) // 5))
        size = store.chance.choice([MIB, 5 * MIB])
        in_parallel(upload, [size] * ((limit - sum(map(len, churned.contents.values()))) // size), threads=2)
    churned.check(first, retry_seconds=30)
    delete(list(churned.contents))


PROPERTIES = {1: commands_warn_first, 2: redundancy_returns, 3: uploads_succeed}


def check_properties(lab: Lab, numbers: list[int], nodes: int, seed: int, timeout: float) -> None:
    store = GrowingStore(lab, seed, timeout)
    while len(store.nodes) < nodes:
        store.grow()
    for number in numbers:
        say(f"property {number}: {PROPERTIES[number].__name__}")
        PROPERTIES[number](store)
        store.objects.check(*store.nodes, retry_seconds=30)
