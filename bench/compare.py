"""Runs the same load against each of several local S3 servers, and prints the cost of each operation and its ratio to the first server's.

Specify each server as one of:
  NAME=URL,PID,ACCESS,SECRET   a running server (MinIO, versitygw, Garage, ...); written objects remain in its bucket `compare`
  NAME=BINARY[,CORES]          a minikv binary, started for each cell; CORES as for taskset, such as 0 or 0-3
  ideal                        bench/null-s3, which computes the MD5 and stores nothing

Examples, after `cargo build --release -p minikv -p s3load -p null-s3`:
  bench/run.sh compare minikv=target/release/minikv ideal minio=http://127.0.0.1:9000,$(pidof minio),minioadmin,minioadmin
  bench/run.sh compare one=target/release/minikv,0 two=target/release/minikv,0-1 four=target/release/minikv,0-3
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from harness import free_port, is_listening
from shared import launcher
from shared.launcher import (
    ACCESS,
    RELEASE,
    SECRET,
    scratch,
)

PER_OPERATION, PER_GB = "server_cpu_s_per_1000_ops", "server_cpu_s_per_gb"


@dataclass
class Cell:
    title: str
    figure: str
    load: str
    needs_storage: bool = False
    # The first server should take at most this share of the CPU time of the best other one.
    target: float | None = None


CELLS = {
    "put": Cell("PUT 4 KiB, ms", PER_OPERATION, "--op put --size 4KiB --concurrency 64"),
    "get": Cell("GET 4 KiB, ms", PER_OPERATION, "--op get --size 4KiB --concurrency 64"),
    "range": Cell("GET 4 KiB of 32 MiB, ms", PER_OPERATION, "--op get --size 32MiB --range 4KiB --concurrency 64 --objects 4", True, 0.25),
    "head": Cell("HEAD, ms", PER_OPERATION, "--op stat --size 4KiB --concurrency 64"),
    "delete": Cell("DELETE, ms", PER_OPERATION, "--op delete --size 1KiB --concurrency 64 --objects 10000 --count 10000", True),
    "list": Cell("LIST 1000, ms", PER_OPERATION, "--op list --size 1KiB --concurrency 16 --objects 5000", True),
    "upload": Cell("PUT 1 MiB, s/GB", PER_GB, "--op put --size 1MiB --concurrency 16"),
    "signed": Cell("signed PUT 1 MiB, s/GB", PER_GB, "--op put --size 1MiB --concurrency 16 --payload signed"),
    "download": Cell("GET 1 MiB, s/GB", PER_GB, "--op get --size 1MiB --concurrency 16 --objects 200"),
    "single": Cell("one PUT of 1 GiB, s/GB", PER_GB, "--op put --size 1GiB --concurrency 1 --count 1"),
}


@contextmanager
def running(server: str) -> Iterator[list[str]]:
    """Returns the URL, process ID, access key and secret key."""
    where = server.partition("=")[2]
    if "://" in where:
        if where.count(",") < 3:
            sys.exit("specify a running server as NAME=URL,PID,ACCESS,SECRET")
        yield where.split(",", 3)
        return
    binary, _, cores = where.partition(",")
    with scratch() as home:
        if server == "ideal":
            port = free_port()
            line = [str(RELEASE / "null-s3"), f"127.0.0.1:{port}", ACCESS, SECRET, "--md5"]
            with launcher.process(line, home / "log", lambda: is_listening(port)) as pid:
                yield [f"http://127.0.0.1:{port}", str(pid), ACCESS, SECRET]
        else:
            with launcher.minikv(binary, home, wrapper=["taskset", "-c", cores] if cores else [], settings={"MINIKV_LOG": "error"}) as node:
                yield [f"http://127.0.0.1:{node.port}", str(node.pid), ACCESS, SECRET]


def measure(name: str, server: list[str], cell: Cell, seconds: int, region: str) -> tuple[float, float]:
    """Returns the CPU cost and operations per second."""
    url, pid, access, secret = server
    command = [str(RELEASE / "s3load"), "--endpoint", url, "--pids", pid, "--access", access, "--secret", secret, "--region", region]
    command += ["--bucket", "compare", "--create-bucket", *cell.load.split()]
    if "--count" not in command:
        command += ["--duration", str(seconds), "--warmup", "1"]
    # Flush the previous server's pending writes so that they do not slow this one down.
    os.sync()
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"{cell.title} of {name} had errors: {done.stdout}{done.stderr}")
    result = json.loads(done.stdout.splitlines()[-1])
    # s3load rounds its rate to one decimal place, which is too coarse for a single long request.
    rate = 1000 / result["p50_ms"] if "--concurrency 1 " in cell.load else result["ops_per_s"]
    return result[cell.figure], rate


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh compare", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("servers", nargs="+", metavar="SERVER")
    parser.add_argument("--cell", action="append", choices=CELLS, help="run only this cell; may be repeated")
    parser.add_argument("--seconds", type=int, default=3, help="duration of each run (default: 3)")
    parser.add_argument("--rounds", type=int, default=3, help="runs per server; the median is reported (default: 3)")
    parser.add_argument("--region", default="us-east-1")
    args = parser.parse_args()
    servers = {server.partition("=")[0]: server for server in args.servers}
    print("| CPU (ratio to the first); operations per second | " + " | ".join(servers) + " |\n" + "|---" * (len(servers) + 1) + "|")
    verdicts = []
    for cell in (CELLS[name] for name in args.cell or CELLS):
        with ExitStack() as stack:
            able = (name for name in servers if not (cell.needs_storage and name == "ideal"))
            started = {name: stack.enter_context(running(servers[name])) for name in able}
            rounds = [{name: measure(name, at, cell, args.seconds, args.region) for name, at in started.items()} for _ in range(args.rounds)]
        columns = dict.fromkeys(servers, "")
        costs = []
        for name in started:
            cpu, rate = (statistics.median(one[name][at] for one in rounds) for at in (0, 1))
            costs.append(cpu)
            columns[name] = f"{cpu:.3g} ({cpu / costs[0]:.2f}); {rate:,.{0 if rate >= 10 else 2}f}"
        print(f"| {cell.title} | " + " | ".join(columns.values()) + " |", flush=True)
        if cell.target and len(costs) > 1:
            verdicts.append(f"{cell.title}: {costs[0] / min(costs[1:]):.2f} times the best other server; the target is {cell.target}")
    for verdict in verdicts:
        print(f"\n{verdict}")


if __name__ == "__main__":
    main()
