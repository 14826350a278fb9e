"""Measures a standby under a steady write load: its lag, its cost on both sides, and the time to take over.

  bench/run.sh standby BINARY [--objects N] [--store DIR]

The store has values of 16 bytes, and the load overwrites random ones. The primary's cost is its CPU time with a
follower, minus that of the same load without one. The lag is the age of the copy just before an update completes.
"""

import argparse
import http.client
import json
import os
import random
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

from shared import launcher
from shared.launcher import BenchError, Server, cpu_seconds, memory_mib, scratch
from shared.signing import BASIC

BATCH, WRITERS = 1000, 8
VALUE = "0123456789abcdef"


def key(number: int) -> str:
    return f"kv/fill/{number:010}"


def send(server: Server, method: str, path: str, body: str = "") -> bytes:
    with closing(http.client.HTTPConnection("127.0.0.1", server.http_port)) as connection:
        connection.request(method, f"/kv/v1/{path}", body, BASIC)
        response = connection.getresponse()
        if b'"error"' in (content := response.read()) or response.status >= 300:
            raise BenchError(f"{method} {path} failed: {content[:300]!r}")
        return content


def fill(server: Server, objects: int) -> None:
    def write(first: int) -> None:
        send(server, "POST", "_batch", json.dumps({"do": [{"put": key(number), "value": VALUE} for number in range(first, min(first + BATCH, objects))]}))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(write, range(0, objects, BATCH)))


@contextmanager
def load(server: Server, objects: int, rate: float) -> Iterator[None]:
    stop, began = threading.Event(), time.monotonic()

    def write(writer: int) -> int:
        count = 0
        while not stop.wait(began + (count * WRITERS + writer) / rate - time.monotonic()):
            send(server, "PUT", key(random.randrange(objects)), VALUE)
            count += 1
        return count

    with ThreadPoolExecutor(WRITERS) as pool:
        counts = pool.map(write, range(WRITERS))
        try:
            yield
        finally:
            stop.set()
        row("Writes per second", sum(counts) / (time.monotonic() - began))


def row(name: str, value: float) -> None:
    print(f"| {name} | {value:,.1f} |", flush=True)


def updates(follower: "subprocess.Popen[bytes]") -> Iterator[float]:
    """Waits for each update, and yields the time of its copy."""
    for line in follower.stdout or []:
        yield json.loads(line)["copy_time_ms"] / 1000
    raise BenchError("the follower has exited")


def follow(args: argparse.Namespace, primary: Server, directory: str) -> None:
    time.sleep(args.baseline / 3)
    before = cpu_seconds(primary.pid)
    time.sleep(args.baseline)
    alone = (cpu_seconds(primary.pid) - before) / args.baseline
    line = [args.binary, "restore", f"--follow=http://127.0.0.1:{primary.http_port}", f"--name=bench-{os.getpid()}", directory, "--json"]
    with subprocess.Popen(line, env=os.environ | launcher.ENVIRONMENT, stdout=subprocess.PIPE) as follower:
        try:
            copies = updates(follower)
            copied = next(copies)
            row("First copy (s)", time.time() - copied)
            for number in range(1, args.updates + 1):
                began, of_primary, of_follower = time.time(), cpu_seconds(primary.pid), cpu_seconds(follower.pid)
                previous, copied = copied, next(copies)
                now = time.time()
                row(f"Update {number}: duration (s)", now - copied)
                row(f"Update {number}: largest lag (s)", now - previous)
                row(f"Update {number}: added CPU on the primary (% of a core)", 100 * ((cpu_seconds(primary.pid) - of_primary) / (now - began) - alone))
                row(f"Update {number}: CPU of the follower (% of a core)", 100 * (cpu_seconds(follower.pid) - of_follower) / (now - began))
            row("CPU of the load alone (% of a core)", 100 * alone)
            row("Peak memory of the follower (MiB)", memory_mib(follower.pid, "VmHWM"))
        finally:
            follower.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--objects", type=int, default=1_000_000, help="(default: 1000000)")
    parser.add_argument("--store", type=Path, help="the primary's data directory, which is kept; filled only if it does not exist")
    parser.add_argument("--rate", type=float, default=100, help="writes per second (default: 100)")
    parser.add_argument("--updates", type=int, default=2, help="after the first copy; the lag of update 1 includes that copy (default: 2)")
    parser.add_argument("--baseline", type=float, default=30, metavar="SECONDS", help="of load without a follower (default: 30)")
    args = parser.parse_args()
    print(f"| {args.objects:,} objects | |\n|---|---|")
    with scratch() as home:
        store, directory = args.store or home / "primary", f"--data-dir={home}/standby"
        is_filled = store.exists()
        with launcher.minikv(args.binary, home, f"--data-dir={store}") as primary:
            if not is_filled:
                fill(primary, args.objects)
            send(primary, "GET", key(args.objects - 1))
            with load(primary, args.objects, args.rate):
                follow(args, primary, directory)
        began = time.monotonic()
        subprocess.check_output([args.binary, "restore", "--promote", "--yes", directory])
        row("Promotion (s)", time.monotonic() - began)
        with launcher.minikv(args.binary, home, directory) as promoted:
            send(promoted, "GET", key(args.objects - 1))
            row("Promotion, start and first read (s)", time.monotonic() - began)


if __name__ == "__main__":
    main()
