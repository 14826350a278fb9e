"""The scenarios that both the tests and the benchmark run. They return figures.

Elsewhere: the limits for those figures (`test_*`).
"""

import hashlib
import json
import random
import statistics
import time
from collections.abc import Sequence

from faults.accidents.objects import in_parallel

from .client import Client, Reply
from .disk import Disk
from .lab import Lab
from .load import quantile_ms, repeat, require_success
from .network import Host
from .threads import together

# Time for TCP's and the servers' estimates to adapt to new links.
ADAPT_SECONDS = 10


def change_links(lab: Lab, rtt_ms: float, mbit: float, loss: float = 0) -> None:
    lab.network.set_links(rtt_ms, mbit, loss)
    time.sleep(ADAPT_SECONDS)


def move_away(lab: Lab, host: Host, rtt_ms: float) -> None:
    """Takes two steps, because a sudden change could cause elections, which would move the leaders by chance."""
    for share in 0.5, 1:
        lab.network.set_distance(host, rtt_ms * share)
        time.sleep(12)


def sample_requests(client: Client, kinds: Sequence[str], keys: Sequence[str]) -> dict[str, list[Reply]]:
    """Sends a request of each kind (PUT, GET, HEAD or LIST) for each key, two at a time. All must succeed."""

    def send(kind: str, key: str) -> Reply:
        if kind == "LIST":
            return client.request("GET", "/data?list-type=2")
        return client.put(key) if kind == "PUT" else client.request(kind, f"/data/{key}")

    def sample(kind: str) -> list[Reply]:
        return require_success(in_parallel(lambda key: send(kind, key), keys, 2))

    return {kind: sample(kind) for kind in kinds}


def small_puts(client: Client) -> list[Reply]:
    """Enough keys to reach every group, two at a time."""
    return in_parallel(lambda number: client.put(f"k{number}"), range(48), 2)


def round_trips_of_puts(lab: Lab, client: Client, sizes: Sequence[int], rtt_ms: float) -> list[float]:
    """For each size, the time that distance adds to a lone PUT, in round trips."""

    def mean_ms(size: int) -> float:
        return statistics.mean(reply.ms for reply in require_success([client.put(f"k{number}", size) for number in range(16)]))

    controls = [mean_ms(size) for size in sizes]
    lab.network.set_links(rtt_ms)
    time.sleep(35)
    return [(mean_ms(size) - control) / rtt_ms for size, control in zip(sizes, controls, strict=True)]


def far_upload_rates(lab: Lab, budgets_mib: Sequence[int], rtt_ms: float, size: int) -> list[float]:
    """For each memory budget, the MB/s of the faster of two uploads to an idle node, on one connection."""
    nodes = [lab.single(host, memory_mib=budget) for host, budget in enumerate(budgets_mib)]
    lab.network.set_links(rtt_ms, 1000)
    clients = [Client(lab.hosts[-1], node.s3) for node in nodes]
    return [size / quantile_ms(require_success([client.put("k", size) for _ in range(2)]), 0) / 1000 for client in clients]


def flushes_of_put(client: Client, disk: Disk, key: str, size: int) -> tuple[int, Reply]:
    before = disk.flushes()
    (reply,) = require_success([client.put(key, size)])
    return disk.flushes() - before, reply


class ColdIndex:
    """A node whose index is not cached, as after a reboot or if it exceeds the memory."""

    KEYS, BATCH = 100_000, 1000

    def __init__(self, lab: Lab) -> None:
        # As on two cores.
        lab.environment["TOKIO_WORKER_THREADS"] = "2"
        self.disk = lab.disk()
        self.node = lab.single(disk=self.disk)
        for first in range(0, self.KEYS, self.BATCH):
            puts = [{"put": self.path(number), "value": "v"} for number in range(first, first + self.BATCH)]
            self.node.admin.require("POST", "/kv/v1/_batch", json.dumps({"do": puts}).encode())
        self.node.client.fill("hot", 1)

    @staticmethod
    def path(number: int) -> str:
        return "data/" + hashlib.sha512(str(number).encode()).hexdigest()

    def probe_beside_reads(self, clients: int, seek_ms: float, pause: float = 0.05) -> tuple[float, int]:
        """Restarts the node. Returns the median ms of `/livez`, which needs no disk, and the number of reads beside it."""

        def read(_: int) -> Reply:
            return self.node.client.request("HEAD", "/" + self.path(random.randrange(self.KEYS)))

        def probe(_: int) -> Reply:
            return self.node.admin.request("GET", "/livez")

        self.node.stop()
        self.node.start()
        time.sleep(3)
        self.disk.evict()
        # Opens the connection.
        probe(0)
        self.disk.slow(seek_ms=seek_ms)
        reads, probes = together(lambda: repeat(read, 6, clients, pause), lambda: repeat(probe, 6, 1, 0.1))
        return quantile_ms(require_success(probes), 0.5), len(require_success(reads))
