"""Compares watch latency and contended transactions on three nodes with etcd's, over gRPC and in the same run.

  bench/run.sh events NAME=BINARY...      for example: bench/run.sh events minikv=target/release/minikv etcd=/usr/bin/etcd

Latency is the time from a write's response until the watcher has all its events; an earlier event counts as zero. The writer uses
the first node, and the watcher the second one or a gateway. etcd's gateway is its gRPC proxy. Servers and requirements are as for `keys`.
"""

import argparse
import itertools
import re
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness import free_port
from keys import (
    GRPC,
    KEYS,
    Cluster,
    channel,
    field,
    load_command,
    pair,
    start_etcd,
    start_minikv,
)
from shared import launcher
from shared.launcher import BenchError, cpu_seconds, scratch, until

PREFIX = b"kv/event/"
KEY_NUMBERS = itertools.count()
WRITES = 150
WRITE_PAUSE = 0.005
OTHER_WRITERS = 4
TRANSACTIONS, TRANSACTION_CLIENTS = 400, 48


def start_minikv_gateway(stack: ExitStack, binary: str, home: Path, cluster: Cluster) -> int:
    line = [binary, "cluster", "token", "--join-only", "--role=gateway", f"--http-endpoint=http://127.0.0.1:{cluster.ports[0]}"]
    token = subprocess.check_output(line, env=launcher.environment(None), text=True).strip()
    return stack.enter_context(launcher.minikv(binary, home, "--role", "gateway", f"--join={token}")).http_port


def start_etcd_proxy(stack: ExitStack, binary: str, home: Path, cluster: Cluster) -> int:
    port, endpoints = free_port(), ",".join(f"127.0.0.1:{port}" for port in cluster.ports)
    line = [binary, "grpc-proxy", "start", f"--endpoints={endpoints}", f"--listen-addr=127.0.0.1:{port}", f"--data-dir={home}/proxy"]
    stack.enter_context(launcher.process(line, home / "log-proxy"))
    return port


@dataclass
class Store:
    start: Callable[[ExitStack, str, Path], Cluster]
    start_gateway: Callable[[ExitStack, str, Path, Cluster], int]
    # The method and its request.
    watch: tuple[str, bytes]
    # The method of a transaction, and a put in its request.
    transact: str
    write: Callable[[bytes], bytes]
    # Checks that a key, whose only put had this response, is unchanged.
    check: Callable[[bytes, bytes], bytes]
    is_committed: Callable[[bytes], bool]


MINIKV = Store(
    start_minikv,
    start_minikv_gateway,
    ("/minikv.kv.v1.KeyValue/Watch", field(1, b"kv") + field(2, b"event/") + field(3, b"now")),
    "/minikv.kv.v1.KeyValue/Transact",
    lambda key: field(2, field(1, pair(key))),
    # A condition has the revision in the same field as a put's response.
    lambda key, response: field(1, field(1, key) + field(2, response)),
    # A failed check is an error.
    lambda _: True,
)
ETCD = Store(
    start_etcd,
    start_etcd_proxy,
    ("/etcdserverpb.Watch/Watch", field(1, field(1, PREFIX) + field(2, PREFIX[:-1] + b"0"))),
    "/etcdserverpb.KV/Txn",
    lambda key: field(2, field(2, pair(key))),
    # The key's version is 1.
    lambda key, _: field(1, field(3, key) + b"\x20\x01"),
    # `succeeded` follows the header.
    lambda response: response[2 + response[1] :].startswith(b"\x10\x01"),
)


@contextmanager
def watching(store: Store, cluster: Cluster, port: int) -> Iterator[dict[bytes, float]]:
    """Yields when each key's event arrived."""
    seen: dict[bytes, float] = {}
    method, request = store.watch
    ended = threading.Event()

    def requests() -> Iterator[bytes]:
        yield request
        if store is ETCD:
            ended.wait()

    def read() -> None:
        try:
            for response in stream:
                now = time.perf_counter()
                seen.update(dict.fromkeys(re.findall(PREFIX + rb"[0-9]{6}", response), now))
        except GRPC.RpcError:
            if not ended.is_set():
                raise

    stream = channel(port).stream_stream(method)(requests(), metadata=cluster.protocol.metadata, wait_for_ready=True)
    next(stream)
    reader = threading.Thread(target=read)
    reader.start()
    try:
        yield seen
    finally:
        ended.set()
        stream.cancel()
        reader.join()


@contextmanager
def other_writers(cluster: Cluster) -> Iterator[None]:
    method, request = cluster.protocol.put
    with load_command(cluster, method, [request(key) for key in KEYS], OTHER_WRITERS, 600) as line, subprocess.Popen(line) as load:
        try:
            time.sleep(0.5)
            yield
            if load.poll() is not None:
                raise BenchError("the other writers failed")
        finally:
            load.terminate()


def latency(store: Store, cluster: Cluster, seen: dict[bytes, float], key_count: int) -> str:
    """One key is a put, and more are a transaction."""
    method, item = cluster.protocol.put if key_count == 1 else (store.transact, store.write)
    send, writes = cluster.senders(method)[0], []
    for _ in range(WRITES):
        keys = [PREFIX + b"%06d" % next(KEY_NUMBERS) for _ in range(key_count)]
        send(b"".join(map(item, keys)))
        writes.append((keys, time.perf_counter()))
        time.sleep(WRITE_PAUSE)
    until("all events have arrived", lambda: all(key in seen for keys, _ in writes for key in keys))
    delays = sorted(max(0.0, *(seen[key] - acknowledged for key in keys)) * 1000 for keys, acknowledged in writes)
    return f"{delays[WRITES // 2]:.1f} / {delays[WRITES * 9 // 10]:.1f}"


def latencies(store: Store, cluster: Cluster, port: int) -> list[str]:
    with watching(store, cluster, port) as seen:
        cells = [latency(store, cluster, seen, 1), latency(store, cluster, seen, 2)]
        with other_writers(cluster):
            return [*cells, latency(store, cluster, seen, 1)]


def transactions(store: Store, cluster: Cluster, name: str, fence_count: int) -> str:
    """Each checks a fencing key and writes a key of its own."""
    put, senders = cluster.senders(cluster.protocol.put[0])[0], cluster.senders(store.transact)
    fences = [f"kv/{name}/fence/{number}".encode() for number in range(fence_count)]
    checks = [store.check(key, put(pair(key))) for key in fences]

    def commits(number: int) -> bool:
        request = checks[number % fence_count] + store.write(f"kv/{name}/{number}".encode())
        try:
            return store.is_committed(senders[number % len(senders)](request))
        except GRPC.RpcError:
            return False

    began, cpu = time.perf_counter(), cpu_seconds(*cluster.pids)
    with ThreadPoolExecutor(TRANSACTION_CLIENTS) as clients:
        failed = list(clients.map(commits, range(TRANSACTIONS))).count(False)
    return f"{time.perf_counter() - began:.2f} ({cpu_seconds(*cluster.pids) - cpu:.2f} / {failed})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("servers", nargs="+", metavar="NAME=BINARY")
    parser.add_argument("--settle", type=float, default=20, metavar="SECONDS", help="time for leaders to spread (default: 20)")
    args = parser.parse_args()
    print("From a write's response to its events, p50 / p90 in ms\n")
    print(f"| Server | Watcher | Put | Transaction of two keys | Put beside {OTHER_WRITERS} writers |\n|---|---|---|---|---|")
    contended = []
    for server in args.servers:
        name, _, binary = server.partition("=")
        store = ETCD if Path(binary).name == "etcd" else MINIKV
        with scratch() as home, ExitStack() as stack:
            cluster = store.start(stack, binary, home)
            # This also creates minikv's default bucket.
            cluster.senders(cluster.protocol.put[0])[0](pair(KEYS[0]))
            gateway = store.start_gateway(stack, binary, home, cluster)
            time.sleep(0 if store is ETCD else args.settle)
            cells = [transactions(store, cluster, "own", TRANSACTIONS), transactions(store, cluster, "shared", 1)]
            contended.append(f"| {name} | {' | '.join(cells)} |")
            for place, port in ("node", cluster.ports[1]), ("gateway", gateway):
                print(f"| {name} | {place} | {' | '.join(latencies(store, cluster, port))} |", flush=True)
    print(f"\nSeconds for {TRANSACTIONS} transactions of {TRANSACTION_CLIENTS} clients, and in parentheses the CPU seconds of all nodes / the failures\n")
    print("| Server | Each checks its own key | All check one key |\n|---|---|---|", *contended, sep="\n")


if __name__ == "__main__":
    main()
