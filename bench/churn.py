"""Measures the bytes repacked per byte uploaded while backups are added and pruned on one node with six drives.

  bench/run.sh churn BINARY

Each backup uploads 5% of the live data, after a prune has deleted as much. The store has its default release delay.
The objects are versions of a few keys, so that many share a pack, as in a large store. Needs root and loop devices.
"""

import argparse
import os
import random
import re
import time
from collections import Counter

from faults.accidents.client import ROOT, send
from faults.accidents.disk import KIB, MIB
from faults.accidents.lab import Lab, isolate
from faults.accidents.node import Node
from faults.accidents.objects import in_parallel
from faults.accidents.stores import data_fragments, store_on
from faults.accidents.versions import enable_versioning

# The share of each prune that hits random objects. The rest are the oldest ones.
PRUNES = {"oldest": 0.0, "mixed": 0.5, "random": 1.0}
BACKUPS_PER_TURNOVER = 20
BODY = random.randbytes(4 * MIB + 64 * KIB)


class Repository:
    def __init__(self, node: Node, keys: int) -> None:
        self.node, self.keys, self.random = node, keys, random.Random(1)
        self.urls: list[str] = []
        self.statuses: list[int] = []

    def upload(self, key: int) -> str:
        deadline = time.monotonic() + 1200
        while not (response := self.node.request("PUT", f"/data/{key}", BODY)).ok:
            assert time.monotonic() < deadline, str(response)
            self.statuses.append(response.status)
            time.sleep(1)
        return f"/data/{key}?versionId={response.headers['x-amz-version-id']}"

    def back_up(self, count: int) -> None:
        self.urls += in_parallel(self.upload, self.random.choices(range(self.keys), k=count), 2)

    def prune(self, count: int, random_share: float) -> None:
        for _ in range(count):
            at = self.random.randrange(len(self.urls)) if self.random.random() < random_share else 0
            self.node.require("DELETE", self.urls.pop(at))

    def repacked_bytes(self) -> float:
        metrics = send(self.node.http, "minikv", "GET", "/metrics", b"", {}, time.time(), 30, ROOT)
        found = re.search(rb'\nminikv_erasure_processed_bytes_total\{by="repack"\} (\S+)', metrics.body)
        assert found, str(metrics)
        return float(found[1])


def measure(lab: Lab, options: argparse.Namespace, prune: str) -> None:
    node = store_on(lab, [options.drive_mib] * 6, 64, release_after_seconds=900)
    enable_versioning(node)
    usable = node.drives[0].free() * data_fragments(node) * 31 // 32
    repository, live = Repository(node, options.keys), usable * options.percent // 100 // len(BODY)
    repository.back_up(live)
    count, ratios = live // BACKUPS_PER_TURNOVER, []
    for _ in range(options.turnovers):
        before = repository.repacked_bytes()
        for _ in range(BACKUPS_PER_TURNOVER):
            repository.prune(count, PRUNES[prune])
            time.sleep(options.pause)
            repository.back_up(count)
        ratios.append((repository.repacked_bytes() - before) / (BACKUPS_PER_TURNOVER * count * len(BODY)))
    each = ", ".join(f"{ratio:.2f}" for ratio in ratios)
    print(f"{prune}: {sum(ratios) / len(ratios):.2f} bytes per byte (by turnover: {each}); errors: {dict(Counter(repository.statuses))}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--prune", nargs="+", choices=PRUNES, default=list(PRUNES), help="which objects are deleted (default: all three)")
    parser.add_argument("--percent", type=int, default=75, help="live data, in percent of the usable space (default: 75)")
    parser.add_argument("--drive-mib", type=int, default=512, help="the size of each drive (default: 512)")
    parser.add_argument("--keys", type=int, default=32, help="fewer keys put more objects into each pack (default: 32)")
    parser.add_argument("--turnovers", type=int, default=4, help="how often the live data is replaced (default: 4)")
    parser.add_argument("--pause", type=float, default=3, help="seconds between a prune and the next backup (default: 3)")
    options = parser.parse_args()
    isolate()
    for prune in options.prune:
        with Lab(options.binary) as lab:
            measure(lab, options, prune)


if __name__ == "__main__":
    main()
