"""Upgrades three nodes one at a time under load, and fails if a retried request fails or a write is lost.

The first node is also rolled back once. After each restart the clients pause, so that nodes of
different releases must become idle together, and wake each other.

A standby of the earlier release follows the cluster through every stage, and is then upgraded and
promoted.
"""

import argparse
import itertools
import json
import os
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

from harness import until

from .disk import KIB, MIB
from .lab import Lab, isolate
from .node import Node
from .objects import in_parallel
from .standby import Standby

ATTEMPTS, IDLE_SECONDS, BATCH_KEYS, MAX_GET_KEYS = 5, 12, 100, 1000
# The writes of each client before and after a restart. They go through all nodes.
MIN_WRITES = 6
RULE_OF_VERSION_20 = b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><DelMarkerExpiration><Days>9</Days></DelMarkerExpiration></Rule></LifecycleConfiguration>"


class Clients:
    """Write new keys, and read each write back through another node."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes, self.numbers = nodes, itertools.count()
        # What was acknowledged. Contents are derived from the keys.
        self.keys: list[str] = []
        self.sizes: dict[str, int] = {}
        self.attempts: list[int] = []

    def call(self, first: int, method: str, url: str, body: bytes = b"") -> bytes:
        """Tries the next node while one is unavailable, like an SDK behind a load balancer."""
        for attempt in range(ATTEMPTS):
            node = self.nodes[(first + attempt) % len(self.nodes)]
            response = node.request(method, url, body, timeout=30)
            is_partial = response.ok and method == "POST" and b'"error"' in response.body
            if response.ok and not is_partial:
                self.attempts.append(attempt + 1)
                return response.body
            if response.status not in (0, 503) and not is_partial:
                break
            time.sleep(0.2 * 2**attempt)
        raise AssertionError(f"{method} {url} failed on {node} at attempt {attempt + 1}: {response.status} {response.body[:2000]!r}")

    def new_key(self) -> str:
        return f"data/{next(self.numbers)}"

    def put_key(self, through: int) -> None:
        key = self.new_key()
        self.call(through, "PUT", f"/kv/v1/{key}", value_of(key).encode())
        self.keys.append(key)
        assert self.call(through + 1, "GET", f"/kv/v1/{key}").decode() == value_of(key), f"DATA LOSS: {key}"

    def put_batch(self, through: int) -> None:
        keys = [self.new_key() for _ in range(BATCH_KEYS)]
        self.call(through, "POST", "/kv/v1/_batch", json.dumps({"do": [{"put": key, "value": value_of(key)} for key in keys]}).encode())
        self.keys.extend(keys)
        self.check_keys(through + 1, keys)

    def put_object(self, size: int, through: int) -> None:
        key = self.new_key()
        self.call(through, "PUT", f"/{key}", random.Random(key).randbytes(size))
        self.sizes[key] = size
        self.check_object(through + 1, key)

    def check_keys(self, through: int, keys: list[str]) -> None:
        found = json.loads(self.call(through, "POST", "/kv/v1/_get", json.dumps({"keys": keys}).encode()))
        for key, result in zip(keys, found["items"], strict=True):
            assert result and result.get("value") == value_of(key), f"DATA LOSS: {key} is {result}"

    def check_object(self, through: int, key: str) -> None:
        assert self.call(through, "GET", f"/{key}") == random.Random(key).randbytes(self.sizes[key]), f"DATA LOSS: {key}"

    def check_all(self, through: int) -> None:
        for start in range(0, len(self.keys), MAX_GET_KEYS):
            self.check_keys(through, self.keys[start : start + MAX_GET_KEYS])
        in_parallel(partial(self.check_object, through), self.sizes)

    @contextmanager
    def running(self) -> Iterator[None]:
        # Each client's write, and its pause in seconds.
        clients: list[tuple[Callable[[int], None], float]] = [
            *[(self.put_key, 0.0)] * 16,
            *[(partial(self.put_object, 4 * KIB), 0.0)] * 8,
            (self.put_batch, 0.1),
            (partial(self.put_object, MIB), 0.1),
            (partial(self.put_object, 5 * MIB + 1), 0.3),
        ]
        done, writes = threading.Event(), [0] * len(clients)

        def work(number: int) -> None:
            write, pause = clients[number]
            while not done.wait(pause):
                write(number + writes[number])
                writes[number] += 1

        def wait_for_writes() -> None:
            goals = [count + MIN_WRITES for count in writes]
            until("every client has written", lambda: any(thread.done() for thread in threads) or all(map(int.__ge__, writes, goals)))

        with ThreadPoolExecutor(len(clients)) as pool:
            threads = [pool.submit(work, number) for number in range(len(clients))]
            try:
                wait_for_writes()
                yield
                wait_for_writes()
            finally:
                done.set()
        for thread in threads:
            thread.result()


def value_of(key: str) -> str:
    return key.ljust(100, ".")


def is_whole(node: Node) -> bool:
    return node.is_settled() and not any(group["missing_copies"] for group in node.report("cluster")["groups"])


def spread_leaders(node: Node) -> bool:
    # A node that keeps restarting would otherwise wait for many minutes.
    node.insist("rebalance", "--yes")
    return len({group.get("leader") for group in node.report("cluster")["groups"]} - {None}) == 3


def upgrade_nodes(lab: Lab, clients: Clients, binary: str, after_restart: Callable[[], object]) -> None:
    first, second, third = clients.nodes
    for node, build in (first, binary), (first, lab.binary), (first, binary), (second, binary), (third, binary):
        with clients.running():
            node.stop()
            node.binary = build
            node.start()
        until("every replica is complete", partial(is_whole, node), interval=1)
        after_restart()
        until("every node leads a group", partial(spread_leaders, first), interval=1)
        time.sleep(IDLE_SECONDS)
        print(f"{node} runs {build}", flush=True)


def finalize(clients: Clients) -> None:
    """`cluster upgrade` must also succeed if both releases have the same cluster version."""
    first = clients.nodes[0]
    if first.report("status")["cluster_version"]["current"] < 20:
        refused = first.request("PUT", "/data?lifecycle", RULE_OF_VERSION_20)
        assert refused.status == 400 and b"cluster upgrade" in refused.body, f"a rule that 0.6 would misread: {refused.status} {refused.body!r}"
    with clients.running():
        first.insist("cluster", "upgrade")
    first.require("PUT", "/data?lifecycle", RULE_OF_VERSION_20)
    for through in range(len(clients.nodes)):
        clients.check_all(through)
    until("every replica is complete", partial(is_whole, first), interval=1)
    first.command("verify", "--deep")
    print(f"ok: {len(clients.keys)} keys and {len(clients.sizes)} objects; requests by their attempts: {dict(Counter(clients.attempts))}")


def upgrade_with_a_standby(lab: Lab, clients: Clients, binary: str) -> None:
    standby = Standby(lab, clients.nodes[0])

    def update() -> None:
        started_ms = int(time.time() * 1000)
        standby.update()
        assert standby.status()["copy_time_ms"] >= started_ms, "the standby has stopped following"

    update()
    upgrade_nodes(lab, clients, binary, after_restart=update)
    # The manual's order: standbys after the nodes, and before `cluster upgrade`.
    standby.node.binary = binary
    finalize(clients)
    update()
    for node in clients.nodes:
        node.kill()
    clients.nodes = [standby.take_over()]
    clients.check_all(0)
    print("ok: the promoted standby has every write")


def main() -> None:
    parser = argparse.ArgumentParser("python3 -m faults.accidents.upgrade", description=__doc__)
    parser.add_argument("earlier", type=os.path.abspath, help="the binary of an earlier release")
    parser.add_argument("binary", type=os.path.abspath)
    options = parser.parse_args()
    isolate()
    with Lab(options.earlier) as lab:
        upgrade_with_a_standby(lab, Clients(lab.cluster(3)), options.binary)


if __name__ == "__main__":
    main()
