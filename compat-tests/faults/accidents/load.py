"""The clients of the operator test: a light mix of writes, and a record of what each key may hold.

Always true:
* each key has one writer, and is not written again once a delete was sent;
* a request that failed may take effect at any later time;
* a read that is unavailable is repeated, but a wrong result fails at once.
"""

import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from zlib import crc32

from .client import Response
from .disk import KIB, MIB
from .node import Node
from .objects import ENCRYPTED, create_bucket, set_lifecycle

WRITERS, PAUSE_SECONDS = 2, 0.5
# Nothing may expire during a run.
DAYS = 30
SMALL, LARGE = (10, KIB, 8 * KIB, 64 * KIB), (64 * KIB + 1, 100 * KIB, 200 * KIB, 300 * KIB, MIB + 1)
# The length and CRC of an object, or None for its absence.
State = tuple[int, int] | None


@dataclass(frozen=True)
class Kind:
    name: str
    bucket: str
    sizes: tuple[int, ...]
    weight: int
    limit: int  # of keys per writer


KINDS = [
    Kind("small", "data", SMALL, 10, 100),
    Kind("large", "data", LARGE, 2, 20),
    Kind("direct", "data", (4 * MIB + 1, 5 * MIB), 1, 3),
    Kind("encrypted", "data", (*SMALL, 100 * KIB), 2, 20),
    Kind("lifecycle", "lifecycle", SMALL, 2, 30),
    Kind("ttl", "data", SMALL[:2], 2, 30),
    Kind("locked", "locked", SMALL[:2], 1, 200),
]


@dataclass
class Record:
    url: str
    sent: list[State] = field(default_factory=lambda: [None])
    acknowledged: list[int] = field(default_factory=lambda: [0])  # indexes into `sent`
    changed: float = field(default_factory=time.time)

    def acknowledge(self) -> None:
        self.acknowledged.append(len(self.sent) - 1)
        self.changed = time.time()

    def read(self, node: Node) -> Response:
        """Fails if the node returns a state that was never sent, or that was replaced before the read began."""
        replaced = self.acknowledged[:-1]
        response = node.request("GET", self.url, timeout=30)
        if response.status in (200, 404):
            found = (len(response.body), crc32(response.body)) if response.ok else None
            allowed = [state for index, state in enumerate(self.sent) if index not in replaced]
            when = time.strftime("%T", time.gmtime(self.changed))
            assert found in allowed, f"DATA LOSS: {node} returns {found or response} instead of one of {allowed}, for {self}, last written at {when}"
        return response


class Writer:
    def __init__(self, name: str, nodes: list[Node]) -> None:
        self.name, self.nodes, self.chance = name, nodes, random.Random(name)
        self.records: list[Record] = []
        self.live: dict[Kind, list[Record]] = {kind: [] for kind in KINDS}
        self.to_delete: list[Record] = []
        self.counts: Counter[str] = Counter()

    def step(self) -> None:
        if not (running := [node for node in list(self.nodes) if node.is_running()]):
            return
        node, (kind,) = self.chance.choice(running), self.chance.choices(KINDS, [kind.weight for kind in KINDS])
        live = self.live[kind]
        # The oldest keys never change, so that they go through every accident.
        changeable = live[kind.limit // 3 :]
        if self.to_delete:
            self.delete(node)
        elif kind.name == "locked":
            self.lock(node, kind)
        elif changeable and self.chance.random() < 0.3:
            self.put(node, kind, self.chance.choice(changeable), "overwritten")
        elif len(live) >= kind.limit or (changeable and self.chance.random() < 0.1):
            self.to_delete.append(self.chance.choice(changeable))
            live.remove(self.to_delete[-1])
            self.delete(node)
        else:
            record = Record(f"/{kind.bucket}/{kind.name}-{self.name}-{len(self.records)}")
            self.records.append(record)
            (live if self.put(node, kind, record, kind.name).ok else self.to_delete).append(record)

    def settle(self, record: Record, response: Response, what: str) -> Response:
        if response.ok:
            record.acknowledge()
        self.counts[what if response.ok else f"failed with {response.status or 'no response'}"] += 1
        return response

    def put(self, node: Node, kind: Kind, record: Record, what: str) -> Response:
        body = self.chance.randbytes(self.chance.choice(kind.sizes))
        url = f"/kv/v1{record.url}?ttl={DAYS}d" if kind.name == "ttl" else record.url
        record.sent.append((len(body), crc32(body)))
        return self.settle(record, node.request("PUT", url, body, ENCRYPTED if kind.name == "encrypted" else {}, timeout=15), what)

    def delete(self, node: Node) -> None:
        record = self.to_delete[-1]
        record.sent.append(None)
        if self.settle(record, node.request("DELETE", record.url, timeout=15), "deleted").ok:
            self.to_delete.pop()

    def lock(self, node: Node, kind: Kind) -> None:
        """Adds a version to one of a few keys, so that most are noncurrent, and tries to delete an earlier one."""
        live, record = self.live[kind], Record(f"/{kind.bucket}/{self.name}-{self.chance.randrange(8)}")
        if live:
            url = self.chance.choice(live).url
            assert not node.request("DELETE", url, timeout=15).ok, f"DATA LOSS: {node} accepted a delete of {url}, which is locked"
        if len(live) < kind.limit and (response := self.put(node, kind, record, kind.name)).ok:
            record.url += "?versionId=" + response.headers["x-amz-version-id"]
            live.append(record)
            self.records.append(record)


class Load:
    def __init__(self, nodes: list[Node], seed: int) -> None:
        """Follows later changes to the list `nodes`."""
        self.nodes, self.reads = nodes, 0
        self.writers = [Writer(f"{seed}-{number}", nodes) for number in range(WRITERS)]
        self.threads: list[Future[None]] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        create_bucket(self.nodes[0], "lifecycle")
        create_bucket(self.nodes[0], "locked", retention_days=DAYS)
        for bucket in "lifecycle", "locked":
            set_lifecycle(self.nodes[0], bucket, DAYS)
        for writer in self.writers * 80:
            writer.step()
        done = threading.Event()

        def write(writer: Writer) -> None:
            while not done.wait(PAUSE_SECONDS):
                writer.step()

        with ThreadPoolExecutor(WRITERS) as pool:
            self.threads = [pool.submit(write, writer) for writer in self.writers]
            try:
                yield
            finally:
                done.set()
        self.raise_writer_errors()
        unwritten = [kind.name for kind in KINDS if not self.counts()[kind.name]]
        assert not unwritten, f"no write of these kinds succeeded: {unwritten}"

    def raise_writer_errors(self) -> None:
        for thread in filter(Future.done, self.threads):
            thread.result()

    def counts(self) -> Counter[str]:
        return sum((writer.counts.copy() for writer in self.writers), Counter())

    def acknowledged(self) -> int:
        self.raise_writer_errors()
        return sum(count for what, count in self.counts().items() if not what.startswith("failed"))

    def records(self) -> list[Record]:
        return [record for writer in self.writers for record in list(writer.records)]

    def existing(self) -> list[Record]:
        return [record for record in self.records() if record.sent[-1]]

    def sample(self, since: float) -> list[Record]:
        """All keys that changed after `since`, and some others."""
        older = [record for record in self.existing() if record.changed < since]
        return [record for record in self.records() if record.changed >= since] + random.sample(older, min(len(older), 60))

    def check(self, records: list[Record], nodes: Sequence[Node], seconds: float) -> None:
        """Reads each record through one of `nodes`, which may be unavailable for `seconds`."""
        self.raise_writer_errors()
        for record, node in zip(records, itertools.cycle(random.sample(nodes, len(nodes)))):
            deadline = time.monotonic() + seconds
            while (response := record.read(node)).status not in (200, 404):
                assert node.is_running(), f"{node} has exited: {node.log.read_text()[-500:]}"
                assert time.monotonic() < deadline, f"{record.url} has been unreadable on {node} for {seconds:.0f} s: {response}"
                time.sleep(1)
            self.reads += 1
