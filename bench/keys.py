"""Compares key-value throughput on three nodes with etcd's, over gRPC and in the same run.

  bench/run.sh keys NAME=BINARY...      for example: bench/run.sh keys minikv=target/release/minikv etcd=/usr/bin/etcd

A binary whose file name is `etcd` is started as etcd, and any other as minikv. Both fsync every write and serve linearizable reads.
etcd's batches are transactions. The clients use all three nodes. Values have 100 bytes. Requires the grpcio package, and
`cargo build --release -p s3load` for the load generator.
"""

import argparse
import importlib
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import free_port
from kv import VALUE
from shared import launcher
from shared.launcher import (
    RELEASE,
    cpu_seconds,
    scratch,
)
from shared.signing import BASIC

GRPC = importlib.import_module("grpc")
BATCH = 1000
KEYS = [f"kv/key-{number:06}".encode() for number in range(20 * BATCH)]
# The length of a batch's response if every outcome is only a revision.
ALL_WRITTEN = 20 * BATCH
BATCHES = [KEYS[start : start + BATCH] for start in range(0, len(KEYS), BATCH)]


def field(number: int, content: bytes) -> bytes:
    """A length-delimited Protobuf field of less than 128 bytes."""
    return bytes([number << 3 | 2, len(content)]) + content


def pair(key: bytes) -> bytes:
    return field(1, key) + field(2, VALUE)


@dataclass
class Protocol:
    """For each operation, the method and the request."""

    put: tuple[str, Callable[[bytes], bytes]]
    batch: tuple[str, Callable[[bytes], bytes]]
    get: tuple[str, Callable[[bytes], bytes]]
    metadata: list[tuple[str, str]]


MINIKV = Protocol(
    ("/minikv.kv.v1.KeyValue/Put", pair),
    ("/minikv.kv.v1.KeyValue/Batch", lambda key: field(1, field(1, pair(key)))),
    ("/minikv.kv.v1.KeyValue/GetMany", lambda key: field(1, key)),
    [("authorization", BASIC["Authorization"])],
)
ETCD = Protocol(
    ("/etcdserverpb.KV/Put", pair),
    ("/etcdserverpb.KV/Txn", lambda key: field(2, field(2, pair(key)))),
    ("/etcdserverpb.KV/Txn", lambda key: field(2, field(1, field(1, key)))),
    [],
)


def channel(port: int) -> Any:
    return GRPC.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)])


@dataclass
class Cluster:
    protocol: Protocol
    ports: list[int]
    pids: list[int]

    def senders(self, method: str) -> list[Callable[[bytes], bytes]]:
        """One for each node."""

        def sender(port: int) -> Callable[[bytes], bytes]:
            call = channel(port).unary_unary(method)
            return lambda request: bytes(call(request, metadata=self.protocol.metadata, timeout=60, wait_for_ready=True))

        return [sender(port) for port in self.ports]


def start_minikv(stack: ExitStack, binary: str, home: Path) -> Cluster:
    nodes = stack.enter_context(launcher.dev_cluster(binary, home))
    return Cluster(MINIKV, [node.http_port for node in nodes], [node.pid for node in nodes])


def start_etcd(stack: ExitStack, binary: str, home: Path) -> Cluster:
    ports, peers = [free_port() for _ in range(3)], [f"http://127.0.0.1:{free_port()}" for _ in range(3)]
    members, pids = ",".join(f"{node}={peer}" for node, peer in enumerate(peers)), []
    for node, (port, peer) in enumerate(zip(ports, peers, strict=True)):
        line = [binary, f"--name={node}", f"--data-dir={home}/{node}", f"--initial-cluster={members}", f"--max-txn-ops={BATCH}"]
        line += [f"--{flag}=http://127.0.0.1:{port}" for flag in ("listen-client-urls", "advertise-client-urls")]
        line += [f"--{flag}={peer}" for flag in ("listen-peer-urls", "initial-advertise-peer-urls")]
        pids.append(stack.enter_context(launcher.process(line, home / f"log-{node}")))
    return Cluster(ETCD, ports, pids)


@contextmanager
def load_command(cluster: Cluster, method: str, requests: list[bytes], clients: int, seconds: float, min_response: int = 0) -> Iterator[list[str]]:
    """Yields the command line of the load generator."""
    shortest, longest = (ALL_WRITTEN, ALL_WRITTEN) if method == MINIKV.batch[0] else (min_response, 1 << 22)
    with tempfile.NamedTemporaryFile() as file:
        file.writelines(b"\0" + len(request).to_bytes(4, "big") + request for request in requests)
        file.flush()
        addresses = ",".join(f"127.0.0.1:{port}" for port in cluster.ports)
        authorization = dict(cluster.protocol.metadata).get("authorization", "")
        yield [str(RELEASE / "grpcload"), addresses, method, file.name, str(clients), str(seconds), authorization, f"{shortest}-{longest}"]


def measure(cluster: Cluster, method: str, requests: list[bytes], clients: int, seconds: float, min_response: int = 0) -> str:
    """The requests together cover each key once."""
    for send in cluster.senders(method):
        send(requests[0])
    with load_command(cluster, method, requests, clients, seconds, min_response) as line:
        before = {pid: cpu_seconds(pid) for pid in cluster.pids}
        calls, elapsed = subprocess.check_output(line, text=True).split()
    keys = int(calls) * len(KEYS) / len(requests)
    costs = [(cpu_seconds(pid) - cpu) * 1e6 / keys for pid, cpu in before.items()]
    return f"{keys / float(elapsed):,.0f} ({sum(costs):.1f} / {max(costs):.1f})"


def row(cluster: Cluster, seconds: float, settle: float) -> list[str]:
    protocol = cluster.protocol
    writes, reads = ([b"".join(map(item, keys)) for keys in BATCHES] for _, item in (protocol.batch, protocol.get))
    write, read = cluster.senders(protocol.batch[0])[0], cluster.senders(protocol.get[0])[1]
    for written, wanted in zip(writes, reads, strict=True):
        write(written)
        if read(wanted).count(VALUE) != BATCH:
            raise SystemExit("a batch was not stored completely")
    time.sleep(settle)
    cpu = cpu_seconds(*cluster.pids)
    time.sleep(seconds)
    idle = f"{(cpu_seconds(*cluster.pids) - cpu) * 1000 / seconds:.0f}"
    return [
        measure(cluster, protocol.put[0], [protocol.put[1](key) for key in KEYS], 64, seconds),
        measure(cluster, protocol.batch[0], writes, 4, seconds),
        measure(cluster, protocol.get[0], reads, 4, seconds, BATCH * len(VALUE)),
        idle,
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("servers", nargs="+", metavar="NAME=BINARY")
    parser.add_argument("--seconds", type=float, default=5, help="per measurement (default: 5)")
    parser.add_argument("--settle", type=float, default=60, metavar="SECONDS", help="time for leaders to spread (default: 60)")
    args = parser.parse_args()
    print("Keys per second, and in parentheses the CPU time in µs per key of all nodes / of the busiest node\n")
    print("| Server | PUT, 64 clients | Batch of 1,000, 4 clients | Read of 1,000, 4 clients | Idle CPU (ms/s) |\n|---|---|---|---|---|")
    for server in args.servers:
        name, _, binary = server.partition("=")
        with scratch() as home, ExitStack() as stack:
            start = start_etcd if Path(binary).name == "etcd" else start_minikv
            print(f"| {name} | {' | '.join(row(start(stack, binary, home), args.seconds, args.settle))} |", flush=True)


if __name__ == "__main__":
    main()
