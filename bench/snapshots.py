"""Measures bucket snapshots: the time to create one, the pause of transactions, and the cost of a PUT.

Uses one node. The cost of a PUT is in instructions, which do not depend on the machine's load. Requires valgrind.
"""

import argparse
import json
import os
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from itertools import pairwise
from statistics import median

from shared import launcher
from shared.launcher import BenchError, Server
from shared.signing import BASIC, signed

SAMPLES, BATCH = 10, 1000
# The start and the end of a request, in seconds.
Span = tuple[float, float]


class Client:
    def __init__(self, server: Server) -> None:
        self.s3, self.http = (HTTPConnection("127.0.0.1", port) for port in (server.port, server.http_port))

    def send(self, connection: HTTPConnection, method: str, path: str, body: str, headers: dict[str, str]) -> Span:
        began = time.monotonic()
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        text = response.read()
        if response.status != 200 or b'"error"' in text:
            raise BenchError(f"{method} {path}: {response.status} {text[:300]!r}")
        return began, time.monotonic()

    def put(self, path: str, body: str = "", query: str = "") -> None:
        self.send(self.s3, "PUT", f"{path}?{query}" if query else path, body, signed("s3", self.s3.port, "PUT", path, query))

    def create_bucket(self) -> None:
        self.put("/bench")
        self.put("/bench", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>", "versioning=")

    def write(self, call: str, keys: range) -> Span:
        return self.send(self.http, "POST", f"/kv/v1/{call}", json.dumps({"do": [{"put": f"bench/{key:08}", "value": "x"} for key in keys]}), BASIC)

    def snapshot(self) -> Span:
        path = "/admin/v1/buckets/bench/snapshots"
        return self.send(self.http, "POST", path, "", signed("minikv", self.http.port, "POST", path))


def report(title: str, spans: list[Span]) -> None:
    times = [1000 * (end - start) for start, end in spans]
    print(f"| {title} | median {median(times):.1f} ms, max {max(times):.1f} ms |", flush=True)


def measure_creation(server: Server, objects: int) -> None:
    for first, end in pairwise([0, 1000, objects]):
        client = Client(server)
        for start in range(first, end, BATCH):
            client.write("_batch", range(start, min(start + BATCH, end)))
        # Lets the checkpoints of these writes finish.
        time.sleep(5)
        report(f"Creation, {end:,} objects", [Client(server).snapshot() for _ in range(SAMPLES)])


def measure_pause(server: Server, clients: int) -> None:
    stop, snapshots = threading.Event(), []

    def transact(number: int) -> list[Span]:
        client, spans = Client(server), []
        while not stop.is_set():
            spans.append(client.write("_txn", range(4 * number, 4 * number + 4)))
        return spans

    with ThreadPoolExecutor(clients) as pool:
        running = [pool.submit(transact, number) for number in range(clients)]
        try:
            time.sleep(3)
            for _ in range(SAMPLES):
                snapshots.append(Client(server).snapshot())
                time.sleep(1)
        finally:
            stop.set()
    transactions = [span for client in running for span in client.result()]
    gaps = list(pairwise(sorted(end for _, end in transactions)))

    def longest_during_each_snapshot(spans: list[Span]) -> list[Span]:
        return [max((span for span in spans if span[0] < end and start < span[1]), key=lambda span: span[1] - span[0]) for start, end in snapshots]

    report(f"Creation, {clients} clients with transactions of four keys", snapshots)
    report("Longest time without a commit, during a creation", longest_during_each_snapshot(gaps))
    report("Slowest transaction during a creation", longest_during_each_snapshot(transactions))
    report("Transaction before the first creation", [span for span in transactions if span[1] < snapshots[0][0]])


def put_instructions(binary: str, snapshots: int, puts: int) -> float:
    """The cost of overwriting 4 KiB. It is the minimum of four rounds, because background work only adds."""
    with launcher.scratch() as home:
        core = str(min(os.sched_getaffinity(0)))
        wrapper = ["taskset", "-c", core, "valgrind", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={home}/out"]
        with launcher.minikv(binary, home, wrapper=wrapper, settings={"MINIKV_STORE_SEGMENT_MIB": "8"}) as server:

            def control(*arguments: str) -> None:
                subprocess.run(["callgrind_control", *arguments, str(server.pid)], check=True, capture_output=True)

            def put_all() -> None:
                client = Client(server)
                for key in range(puts):
                    client.put(f"/bench/{key}", "x" * 4096)

            Client(server).create_bucket()
            put_all()
            for _ in range(snapshots):
                Client(server).snapshot()
            for _ in range(4):
                control("-i", "on")
                put_all()
                control("-i", "off")
                control("-d")
            return min(int(re.findall(r"(?m)^(?:totals|summary): (\d+)", dump.read_text())[-1]) for dump in home.glob("out.*")) / puts


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh snapshots", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--before", metavar="BINARY", type=os.path.abspath, help="also count a PUT of this build, without snapshots")
    parser.add_argument("--objects", type=int, default=1_000_000)
    parser.add_argument("--clients", type=int, default=64)
    parser.add_argument("--puts", type=int, default=300, help="PUTs per round; 0 skips this measurement")
    args = parser.parse_args()
    print("| Measurement | Result |\n|---|---|")
    with launcher.scratch() as home, launcher.minikv(args.binary, home) as server:
        Client(server).create_bucket()
        measure_creation(server, args.objects)
        measure_pause(server, args.clients)
    baseline = 0.0
    for title, binary, snapshots in [("earlier build", args.before, 0), ("no snapshots", args.binary, 0), ("48 snapshots", args.binary, 48)]:
        if binary and args.puts:
            cost = put_instructions(binary, snapshots, args.puts)
            baseline = baseline or cost
            print(f"| Versioned PUT, {title} | {cost:,.0f} instructions ({cost / baseline - 1:+.1%}) |", flush=True)


if __name__ == "__main__":
    main()
