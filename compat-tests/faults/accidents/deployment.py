"""The store that the operator test works on, and what it means for it to be healthy.

A single node mirrors its data directory on its drives. Each node of a cluster has a separate disk for it.
"""

import random
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from harness import until

from .disk import Disk
from .lab import Lab, form_store
from .load import Load
from .node import Node

DISK_MIB = 512


def say(text: str) -> None:
    """Prints the time in UTC, as the servers' logs do."""
    print(time.strftime("%T", time.gmtime()), text, flush=True)


class Deployment:
    def __init__(self, lab: Lab, count: int, seed: int, timeout: float) -> None:
        self.lab, self.chance, self.timeout, self.is_cluster = lab, random.Random(seed), timeout, count > 1
        # These ranges cover several schemes, and mirrors with two and three copies.
        self.min_drives, self.max_drives = (9, 12) if self.is_cluster else (3, 7)
        lab.use_small_reserves()
        lab.configure(pack_after_seconds=15, release_after_seconds=10)
        self.nodes = [self.new_node(2 if self.is_cluster else 5) for _ in range(count)]
        form_store(*self.nodes)
        self.load, self.action_began = Load(self.nodes, seed), time.time()

    def new_disk(self, node: Node, path: Path | None = None) -> Disk:
        return self.lab.disk(node, DISK_MIB, self.chance.choice(["ext4", "xfs"]), path)

    def new_node(self, drives: int) -> Node:
        node = self.lab.node()
        node.drives = [self.new_disk(node) for _ in range(drives)]
        if self.is_cluster:
            node.options = ["--advertise-addr", node.rpc, "--zone", node.name]
            node.data_disk = self.new_disk(node)
        return node

    def drives(self) -> list[tuple[Node, Disk]]:
        return [(node, drive) for node in self.nodes for drive in node.drives]

    def others(self, node: Node) -> list[Node]:
        return [other for other in self.nodes if other is not node]

    def sometimes(self) -> bool:
        return self.chance.random() < 0.5

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        until(what, holds, self.timeout, interval=2)

    def wait_for_writes(self, count: int = 10) -> None:
        target = self.load.acknowledged() + count
        self.wait(f"{count} more writes are acknowledged", lambda: self.load.acknowledged() >= target)

    def check_sample(self, nodes: list[Node] | None = None) -> None:
        self.load.check(self.load.sample(self.action_began - 5), nodes or self.nodes, self.timeout)

    def check_all(self, nodes: list[Node] | None = None) -> None:
        self.load.check(self.load.existing(), nodes or self.nodes, self.timeout)

    def problems(self) -> Iterator[str]:
        if unready := [node.name for node in self.nodes if not node.is_ready()]:
            yield f"not ready: {unready}"
            return
        yield from self.drive_problems()
        for node in self.nodes:
            if damage := node.report("status")["damage"]:
                yield f"{node} reports damage: {damage[:3]}"
        if self.is_cluster:
            for group in self.nodes[0].report("cluster")["groups"]:
                if not group["settled"] or group["missing_copies"] or len(group["placed"]) < 3:
                    yield f"a group lacks replicas: {group}"

    def drive_problems(self) -> Iterator[str]:
        status = self.nodes[0].erasure()
        listed = {(line["path"], line["state"]) for line in status["drives"] if line["id"] and line["state"] != "removed"}
        expected = {(str(drive.path), "online") for _, drive in self.drives()}
        if listed != expected:
            yield f"drives are {listed - expected} instead of {expected - listed}"
        for figure in "degraded_bytes", "unreadable_bytes", "rebuilding_bytes", "converting_bytes", "packing_blocked":
            if status[figure]:
                yield f"{figure} is {status[figure]}"
        yield from (finding["what"] for finding in status["findings"] if finding["severity"] == "error")
        if not self.is_cluster:
            yield from (warning for warning in status["warnings"] if "data directory" in warning)
        if status["drive_tolerance"] < (1 if len(expected) < 4 else 2) or (self.is_cluster and status["node_tolerance"] < 1):
            yield f"only {status['drive_tolerance']} drives or {status['node_tolerance']} nodes may fail"

    def wait_for_health(self) -> None:
        """Afterwards, status has reported that a drive may fail, and in a cluster that a node may."""
        began = reported = time.monotonic()
        while problems := "; ".join(self.problems()):
            assert time.monotonic() < began + self.timeout, f"the store is not healthy after {self.timeout:.0f} s: {problems}"
            if time.monotonic() > reported + 60:
                say(f"  waiting: {problems}")
                reported = time.monotonic()
            time.sleep(3)
