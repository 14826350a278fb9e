"""Checks that memory, descriptors, CPU per operation and restart time do not grow with the bytes stored.

The load is paced so that the target number of segments is reached at the end. All nodes are then killed under load and restarted, and
every object is read. The speed of a machine drifts, so the CPU cost of the last tenth is compared with that of a new store, which gets the
same load at the same time. A cluster reports the figures of its worst node, except for CPU and segments, which are totals.
The default run needs about 20 GiB of disk. The exit status is 1 if a limit is exceeded.
"""

import argparse
import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import FIRST_EXCEPTION, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from harness import Server, free_port
from shared import launcher
from shared.launcher import (
    ACCESS,
    RELEASE,
    SECRET,
    BenchError,
    cpu_seconds,
    memory_mib,
    scratch,
    until,
)
from shared.soak_load import (
    BUCKET,
    MIB,
    NET_BYTES_PER_OPERATION,
    Client,
    Connection,
)

MAX_RSS_GROWTH_MIB = 32
MAX_DESCRIPTORS = 1024
# A new store reads from its caches, and has little to merge or compact. That alone makes it cheaper.
MAX_CPU_GROWTH_PERCENT = 40
MAX_RESTART_SECONDS = 2
# The caches are small so that they cannot mask memory growth.
CACHES_MIB = {"OVERLAY": 8, "BLOCK_CACHE": 8}
CLIENTS = 10
REPLICAS = 3
# Live bytes per segment byte assumed for pacing. The real ratio after compaction is lower, so the segment count is reached in time.
SEGMENT_FILL = 0.8


class Node(Server):
    def __init__(self, binary: str, data: Path, port: int, env: dict[str, str]) -> None:
        self.data = data.resolve()
        super().__init__(os.path.abspath(binary), self.data.parent, data.name, launcher.environment(env | {"MINIKV_DATA_DIR": str(self.data)}), port)
        self.env = env

    def pid(self) -> int:
        return self.running_process().pid

    def descriptors(self) -> int:
        """Excludes connections."""
        count = 0
        for descriptor in Path(f"/proc/{self.pid()}/fd").iterdir():
            with suppress(FileNotFoundError):
                count += not os.readlink(descriptor).startswith("socket:")
        return count

    def segments(self) -> int:
        return sum(name.endswith(".seg") for name in os.listdir(self.data / "log"))


def form_cluster(nodes: list[Node]) -> None:
    """Runs dev-cluster until the nodes have joined and the groups are placed, then stops it."""
    first = nodes[0]

    def command(node: Node, *arguments: str) -> str:
        return subprocess.run([node.binary, *arguments, f"--data-dir={node.data}"], env=node.env, capture_output=True, text=True, check=True).stdout

    def is_settled() -> bool:
        """True if a member of each group reports it as settled."""
        groups = [group for node in nodes for group in json.loads(command(node, "cluster", "status", "--json"))["groups"]]
        return {group["id"] for group in groups if group["settled"] and len(group["placed"]) >= min(len(nodes), REPLICAS)} == {group["id"] for group in groups}

    with launcher.dev_cluster(first.binary, first.data.parent, count=len(nodes), port=first.port, settings=first.env):
        until("the groups are placed", is_settled, 0.5)
        command(first, "rebalance", "--yes")
        until("the groups are balanced", is_settled, 0.5)


@dataclass
class Sample:
    seconds: float
    operations: int
    cpu_seconds: float
    rss_mib: list[float]
    descriptors: int
    segments: int


@dataclass
class Store:
    nodes: list[Node]
    clients: list[Client]

    def sample(self, seconds: float) -> Sample:
        return Sample(
            seconds,
            sum(client.operations for client in self.clients),
            sum(cpu_seconds(node.pid()) for node in self.nodes),
            # Without the pages of the executable, which the kernel may evict meanwhile.
            [memory_mib(node.pid(), "RssAnon") for node in self.nodes],
            max(node.descriptors() for node in self.nodes),
            sum(node.segments() for node in self.nodes),
        )


@contextmanager
def new_store(count: int, home: Path, options: argparse.Namespace) -> Iterator[Store]:
    settings = {f"{name}_MIB": mib for name, mib in CACHES_MIB.items()} | {"SEGMENT_MIB": options.segment_mib}
    # Ensures that releases and compaction also occur in the first tenth of the run.
    settings["RELEASE_AFTER_SECONDS"] = max(1, options.seconds // 120)
    env = {"MINIKV_ROOT_ACCESS_KEY": ACCESS, "MINIKV_ROOT_SECRET_KEY": SECRET} | {f"MINIKV_STORE_{name}": str(value) for name, value in settings.items()}
    port = free_port(10 * count)
    home.mkdir()
    nodes = [Node(options.binary, home / f"node-{number}", port + 10 * number, env) for number in range(count)]
    try:
        if count > 1:
            form_cluster(nodes)
        for node in nodes:
            if count > 1:
                node.environment["MINIKV_ADVERTISE_ADDR"] = node.rpc
            node.launch("--quiet")
        for node in nodes:
            node.wait_until_ready()
        Connection(nodes[0].port).call("PUT", BUCKET)
        yield Store(nodes, [Client(number, nodes[number % count].port) for number in range(CLIENTS)])
    finally:
        for node in nodes:
            node.kill()


def cpu_ms_per_operation(first: Sample, last: Sample) -> float:
    return 1000 * (last.cpu_seconds - first.cpu_seconds) / max(1, last.operations - first.operations)


def apply_load(store: Store, control: Store, options: argparse.Namespace) -> tuple[list[Sample], tuple[float, float]]:
    """Loads the store until it has enough segments, and both stores for the last tenth. Then kills all nodes under load.

    Returns the store's samples, and the CPU cost of both in the last tenth.
    """
    live_bytes = options.segments * options.segment_mib * MIB * SEGMENT_FILL / min(len(store.nodes), REPLICAS)
    rate = live_bytes / NET_BYTES_PER_OPERATION / options.seconds
    print(f"{len(store.nodes)} node(s): {rate:.0f} operations per second for {options.seconds} s", flush=True)
    began, stop, tenth = time.monotonic(), threading.Event(), options.seconds / 10
    samples = [store.sample(0)]
    running: list[Future[None]] = []

    def add_sample() -> None:
        for failed in wait(running, tenth / 20, FIRST_EXCEPTION).done:
            failed.result()
        samples.append(last := store.sample(time.monotonic() - began))
        if len(samples) % 20 == 1:
            cost = cpu_ms_per_operation(samples[-21], last)
            print(f"  {last.seconds:5.0f} s  {last.operations:7} operations at {cost:.2f} ms  {last.segments:6} segments  memory {max(last.rss_mib):.0f} MiB", flush=True)

    with ThreadPoolExecutor(2 * CLIENTS) as pool:
        try:
            running += [pool.submit(client.run, CLIENTS / rate, stop) for client in store.clients]
            while samples[-1].seconds < tenth * (9 if samples[-1].segments >= options.segments else 19):
                add_sample()
            first, control_first = samples[-1], control.sample(0)
            running += [pool.submit(client.run, CLIENTS / rate, stop) for client in control.clients]
            while samples[-1].seconds < first.seconds + tenth:
                add_sample()
            costs = cpu_ms_per_operation(first, samples[-1]), cpu_ms_per_operation(control_first, control.sample(tenth))
        finally:
            # The clients are not stopped first, so that requests are in flight.
            nodes = store.nodes + control.nodes
            for node in nodes:
                if node.process:
                    node.process.send_signal(signal.SIGSTOP)
            time.sleep(0.1)
            stop.set()
            for node in nodes:
                node.kill()
    for client in running:
        client.result()
    return samples, costs


def restart(nodes: list[Node]) -> float:
    """Seconds until the node with the most segments is ready and lists a key. Its peers start first, so it has a majority."""
    *peers, largest = sorted(nodes, key=Node.segments)
    for node in peers:
        node.launch("--quiet")
    # With fewer than three nodes, there is no majority without this node.
    for node in peers if len(nodes) >= REPLICAS else []:
        node.wait_until_ready()
    began = time.monotonic()
    largest.launch("--quiet")
    largest.wait_until_ready(interval=0.01)
    connection = Connection(largest.port)
    until("the bucket is served", lambda: connection.once("GET", BUCKET, "list-type=2&max-keys=1")[0] == 200)
    return time.monotonic() - began


def final_rss_mib(samples: list[Sample]) -> list[float]:
    """Returns the median of each node's last five samples."""
    return [statistics.median(of_node) for of_node in zip(*(sample.rss_mib for sample in samples[-5:]), strict=True)]


def judge(samples: list[Sample], costs: tuple[float, float], restart_seconds: float, wanted_segments: int) -> bool:
    """Prints each figure next to its limit. Returns whether all limits are met."""
    end = samples[-1]
    first = [sample for sample in samples if sample.seconds <= end.seconds / 10]
    rss, rss_end = max(zip(final_rss_mib(first), final_rss_mib(samples), strict=True), key=lambda pair: pair[1] - pair[0])
    caches = sum(CACHES_MIB.values())
    cpu, control_cpu = costs
    cpu_growth = 100 * (cpu / control_cpu - 1)
    cpu_figure = f"{cpu_growth:+.0f} % ({control_cpu:.2f} to {cpu:.2f} ms)"
    descriptors = max(sample.descriptors for sample in samples)
    rows = [
        (end.segments >= wanted_segments, "segments", f"{end.segments}", f"at least {wanted_segments}"),
        (
            rss_end - rss <= MAX_RSS_GROWTH_MIB + caches,
            "memory growth",
            f"{rss_end - rss:+.1f} MiB ({rss:.0f} to {rss_end:.0f})",
            f"at most {MAX_RSS_GROWTH_MIB} MiB plus {caches} MiB of caches",
        ),
        (descriptors < MAX_DESCRIPTORS, "descriptors", f"{descriptors} plus connections", f"under {MAX_DESCRIPTORS}"),
        (cpu_growth <= MAX_CPU_GROWTH_PERCENT, "CPU per operation", cpu_figure, f"at most +{MAX_CPU_GROWTH_PERCENT} %"),
        (restart_seconds < MAX_RESTART_SECONDS, "restart", f"{restart_seconds:.2f} s", f"under {MAX_RESTART_SECONDS} s"),
    ]
    for is_met, name, figure, limit in rows:
        print(f"{'ok  ' if is_met else 'FAIL'}  {name:18} {figure:30} {limit}", flush=True)
    return all(row[0] for row in rows)


def soak(count: int, home: Path, options: argparse.Namespace) -> bool:
    try:
        with new_store(count, home / "store", options) as store, new_store(count, home / "control", options) as control:
            samples, costs = apply_load(store, control, options)
            is_within_limits = judge(samples, costs, restart(store.nodes), options.segments)
            with ThreadPoolExecutor(CLIENTS) as pool:
                objects = sum(pool.map(Client.verify, store.clients))
    except (AssertionError, BenchError, subprocess.CalledProcessError) as error:
        print(f"FAIL  {error}")
        for log in sorted(home.glob("*/*.log")):
            print(f"--- {log.relative_to(home)}", *log.read_text(errors="replace").splitlines()[-10:], sep="\n")
        return False
    retries = sum(client.connection.retries for client in store.clients)
    print(f"ok    {objects} objects verified after the kill; {samples[-1].operations} operations, {retries} retries after a 503")
    return is_within_limits


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def counts(text: str) -> list[int]:
    return [positive(count) for count in text.split(",")]


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench/run.sh soak", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--binary", default=str(RELEASE / "minikv"), help="the minikv binary")
    parser.add_argument("--nodes", type=counts, default="1,5", help="one run for each of these cluster sizes")
    parser.add_argument("--seconds", type=positive, default=1800, help="duration of the load; up to twice that if there are too few segments")
    parser.add_argument("--segments", type=positive, default=10_000, help="target number of segments across all nodes")
    parser.add_argument("--segment-mib", type=positive, default=1, help="store.segment-mib")
    options = parser.parse_args()
    parent = os.environ.get("MINIKV_BENCH_DIR", tempfile.gettempdir())
    needed, free = int(options.segments * options.segment_mib * 1.8) + 2048, shutil.disk_usage(parent).free // MIB
    if not os.access(options.binary, os.X_OK):
        parser.error(f"{options.binary} does not exist; run cargo build --release -p minikv")
    if free < needed:
        parser.error(f"{parent} has {free} MiB free, and the run needs {needed}; set MINIKV_BENCH_DIR")
    # Ensures that the nodes are stopped and their data is removed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    passed = True
    for count in options.nodes:
        with scratch() as home:
            passed &= soak(count, home, options)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
