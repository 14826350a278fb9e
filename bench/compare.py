"""Runs the same load against each of several local S3 servers, and prints the cost of each operation and its ratio to the first server's.

Specify each server as one of:
  NAME=URL,PID,ACCESS,SECRET   a running server (MinIO, versitygw, Garage, ...); written objects remain in its bucket `compare`
  NAME=BINARY[,CORES]          a minikv binary, started for each cell; CORES as for taskset, such as 0 or 0-3
  ideal                        bench/null-s3, which computes the MD5 and stores nothing

Examples, after `cargo build --release -p minikv -p s3load -p null-s3`:
  bench/compare.sh minikv=target/release/minikv ideal minio=http://127.0.0.1:9000,$(pidof minio),minioadmin,minioadmin
  bench/compare.sh one=target/release/minikv,0 two=target/release/minikv,0-1 four=target/release/minikv,0-3
"""

import argparse
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

RELEASE = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).parent.parent / "target")) / "release"
ACCESS, SECRET = "bench-access-key", "bench-secret-key-for-one-run"
PER_OPERATION, PER_GB = "server_cpu_s_per_1000_ops", "server_cpu_s_per_gb"


@dataclass
class Cell:
    title: str
    figure: str
    load: str
    needs_storage: bool = False


CELLS = {
    "put": Cell("PUT 4 KiB, ms", PER_OPERATION, "--op put --size 4KiB --concurrency 64"),
    "get": Cell("GET 4 KiB, ms", PER_OPERATION, "--op get --size 4KiB --concurrency 64"),
    "head": Cell("HEAD, ms", PER_OPERATION, "--op stat --size 4KiB --concurrency 64"),
    "delete": Cell("DELETE, ms", PER_OPERATION, "--op delete --size 1KiB --concurrency 64 --objects 10000 --count 10000", True),
    "list": Cell("LIST 1000, ms", PER_OPERATION, "--op list --size 1KiB --concurrency 16 --objects 5000", True),
    "upload": Cell("PUT 1 MiB, s/GB", PER_GB, "--op put --size 1MiB --concurrency 16"),
    "download": Cell("GET 1 MiB, s/GB", PER_GB, "--op get --size 1MiB --concurrency 16 --objects 200"),
    "single": Cell("one PUT of 1 GiB, s/GB", PER_GB, "--op put --size 1GiB --concurrency 1 --count 1"),
}


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextmanager
def running(server: str) -> Iterator[list[str]]:
    """Returns the URL, process ID, access key and secret key."""
    where = server.partition("=")[2]
    if "://" in where:
        if where.count(",") < 3:
            sys.exit("specify a running server as NAME=URL,PID,ACCESS,SECRET")
        yield where.split(",", 3)
        return
    port = free_port()
    address = f"127.0.0.1:{port}"
    with tempfile.TemporaryDirectory(prefix="minikv-compare.", dir=os.environ.get("MINIKV_BENCH_DIR")) as data:
        binary, _, cores = where.partition(",")
        command = ["taskset", "-c", cores] if cores else []
        if server == "ideal":
            command += [str(RELEASE / "null-s3"), address, ACCESS, SECRET, "--md5"]
        else:
            command += [binary, "server", "--data-dir", data, "--s3-addr", address, "--http-addr", "127.0.0.1:0"]
        settings = {"MINIKV_ROOT_ACCESS_KEY": ACCESS, "MINIKV_ROOT_SECRET_KEY": SECRET, "MINIKV_LOG": "error"}
        with subprocess.Popen(command, env=os.environ | settings, stdout=subprocess.DEVNULL) as process:
            try:
                wait_for(process, port)
                yield [f"http://{address}", str(process.pid), ACCESS, SECRET]
            finally:
                process.kill()


def wait_for(process: "subprocess.Popen[bytes]", port: int) -> None:
    while process.poll() is None:
        with socket.socket() as client:
            if client.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.05)
    sys.exit("a server exited before it started listening")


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
    parser = argparse.ArgumentParser("bench/compare.sh", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("servers", nargs="+", metavar="SERVER")
    parser.add_argument("--cell", action="append", choices=CELLS, help="run only this cell; may be repeated")
    parser.add_argument("--seconds", type=int, default=3, help="duration of each run (default: 3)")
    parser.add_argument("--rounds", type=int, default=3, help="runs per server; the median is reported (default: 3)")
    parser.add_argument("--region", default="us-east-1")
    args = parser.parse_args()
    servers = {server.partition("=")[0]: server for server in args.servers}
    print("| CPU (ratio to the first); operations per second | " + " | ".join(servers) + " |\n" + "|---" * (len(servers) + 1) + "|")
    for cell in (CELLS[name] for name in args.cell or CELLS):
        with ExitStack() as stack:
            able = (name for name in servers if not (cell.needs_storage and name == "ideal"))
            started = {name: stack.enter_context(running(servers[name])) for name in able}
            rounds = [{name: measure(name, at, cell, args.seconds, args.region) for name, at in started.items()} for _ in range(args.rounds)]
        columns = dict.fromkeys(servers, "")
        first = 0.0
        for name in started:
            cpu, rate = (statistics.median(one[name][at] for one in rounds) for at in (0, 1))
            first = first or cpu
            columns[name] = f"{cpu:.3g} ({cpu / first:.2f}); {rate:,.{0 if rate >= 10 else 2}f}"
        print(f"| {cell.title} | " + " | ".join(columns.values()) + " |", flush=True)


if __name__ == "__main__":
    main()
