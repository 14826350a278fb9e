"""Compares three nodes of minikv with one node, and with three nodes of Garage and MinIO, in the same run.

Run `cargo build --release -p minikv -p s3load` first. The figures are the CPU time of all of a store's processes.
Garage keeps three replicas and, by default, does not fsync. MinIO has two drives per node.
"""

import argparse
import os
import secrets
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from compare import PER_OPERATION, RELEASE, Cell, measure
from soak import until

# Garage accepts only keys of this form.
ACCESS, SECRET = "GK" + "0" * 24, "5" * 64
HOSTS = [f"10.99.0.{node}" for node in (1, 2, 3)]
CELLS = [
    Cell("PUT 4 KiB (ms)", PER_OPERATION, "--op put --size 4KiB --concurrency 64"),
    Cell("GET 4 KiB (ms)", PER_OPERATION, "--op get --size 4KiB --concurrency 64"),
    Cell("HEAD (ms)", PER_OPERATION, "--op stat --size 4KiB --concurrency 64"),
    Cell("PUT 1 MiB (ms)", PER_OPERATION, "--op put --size 1MiB --concurrency 16"),
    Cell("GET 1 MiB (ms)", PER_OPERATION, "--op get --size 1MiB --concurrency 16 --objects 100"),
]
ENVIRONMENT = {
    "MINIKV_ROOT_ACCESS_KEY": ACCESS,
    "MINIKV_ROOT_SECRET_KEY": SECRET,
    "MINIO_ROOT_USER": ACCESS,
    "MINIO_ROOT_PASSWORD": SECRET,
    # Lets MinIO use directories of the root file system as drives.
    "MINIO_CI_CD": "1",
    "MINIO_UPDATE": "off",
    "RUST_LOG": "error",
}


@dataclass
class Store:
    urls: list[str]
    pids: list[int]

    def cpu_seconds(self) -> float:
        stats = [Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in self.pids]
        return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


def spawn(stack: ExitStack, command: list[str], log: Path) -> int:
    output, errors = (stack.enter_context(path.open("wb")) for path in (log, log.with_suffix(".err")))
    process = stack.enter_context(subprocess.Popen(command, env=os.environ | ENVIRONMENT, stdout=output, stderr=errors))
    stack.callback(process.terminate)
    return process.pid


def responds(url: str) -> bool:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=2):
            return True
    except OSError:
        return False


def start_node(binary: str, stack: ExitStack, home: Path) -> Store:
    pid = spawn(stack, [binary, "server", f"--data-dir={home}/data"], home / "log")
    until("the server is ready", partial(responds, "http://127.0.0.1:9001/readyz"), 0.2)
    return Store(["http://127.0.0.1:9000"], [pid])


def start_cluster(binary: str, stack: ExitStack, home: Path) -> Store:
    spawn(stack, [binary, "dev-cluster", "3", f"--dir={home}/cluster", "--base-port=9100"], home / "ready")
    until("the cluster is ready", lambda: (home / "ready").stat().st_size > 0, 0.2)
    pids = [int((home / f"cluster/node-{node}/pid").read_text()) for node in range(3)]
    return Store([f"http://127.0.0.1:{9100 + 10 * node}" for node in range(3)], pids)


def start_minio(binary: str, stack: ExitStack, home: Path) -> Store:
    drives = [f"http://{host}:{9200 + node}{home}/{node}-{drive}" for node, host in enumerate(HOSTS) for drive in range(2)]
    addresses = [f"{host}:{9200 + node}" for node, host in enumerate(HOSTS)]
    pids = [spawn(stack, [binary, "server", f"--address={at}", *drives], home / f"log-{at[-1]}") for at in addresses]
    for address in addresses:
        until("MinIO is ready", partial(responds, f"http://{address}/minio/health/cluster"), 0.5)
    return Store([f"http://{address}" for address in addresses], pids)


def start_garage(binary: str, stack: ExitStack, home: Path, hosts: list[str] = HOSTS) -> Store:
    def garage(node: int, *arguments: str) -> str:
        command = [binary, "-c", f"{home}/{node}.toml", *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()

    secret, pids = secrets.token_hex(32), []
    for node, host in enumerate(hosts):
        (home / f"{node}.toml").write_text(f"""
            metadata_dir = "{home}/meta-{node}"
            data_dir = "{home}/data-{node}"
            replication_factor = {len(hosts)}
            rpc_bind_addr = "{host}:3901"
            rpc_public_addr = "{host}:3901"
            rpc_secret = "{secret}"
            s3_api = {{ s3_region = "us-east-1", api_bind_addr = "{host}:3900" }}
            admin = {{ api_bind_addr = "{host}:3903" }}
        """)
        pids.append(spawn(stack, [binary, "-c", f"{home}/{node}.toml", "server"], home / f"log-{node}"))
    time.sleep(3)
    for node in range(len(hosts)):
        name = garage(node, "node", "id", "--quiet")
        if node > 0:
            garage(0, "node", "connect", name)
        garage(0, "layout", "assign", name[:16], f"--zone=zone-{node}", "--capacity=100G")
    garage(0, "layout", "apply", "--version=1")
    for host in hosts:
        until("Garage is ready", partial(responds, f"http://{host}:3903/health"), 0.5)
    garage(0, "key", "import", "--yes", ACCESS, SECRET)
    garage(0, "key", "allow", "--create-bucket", ACCESS)
    return Store([f"http://{host}:3900" for host in hosts], pids)


def row(name: str, store: Store, seconds: int, settle: float) -> list[str]:
    time.sleep(settle)
    before = store.cpu_seconds()
    time.sleep(2 * seconds)
    idle = (store.cpu_seconds() - before) * 500 / seconds
    server = [",".join(store.urls), ",".join(map(str, store.pids)), ACCESS, SECRET]
    costs = [measure(name, server, cell, seconds, "us-east-1")[0] for cell in CELLS]
    return [f"{figure:.3g}" for figure in [*costs, idle]]


def main() -> None:
    parser = argparse.ArgumentParser("bench/cluster.sh", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seconds", nargs="?", type=int, default=5, help="per operation (default: 5)")
    parser.add_argument("--minikv", default=str(RELEASE / "minikv"), metavar="BINARY")
    parser.add_argument("--garage", metavar="BINARY")
    parser.add_argument("--minio", metavar="BINARY")
    parser.add_argument("--settle", type=float, default=70, metavar="SECONDS", help="time for a cluster to settle (default: 70)")
    args = parser.parse_args()
    stores: list[tuple[str, Callable[[str, ExitStack, Path], Store], str | None]] = [
        ("minikv, one node", start_node, args.minikv),
        ("minikv", start_cluster, args.minikv),
        ("Garage", start_garage, args.garage),
        ("MinIO", start_minio, args.minio),
    ]
    print("| Store | " + " | ".join(cell.title for cell in CELLS) + " | Idle (ms/s) |\n" + "|---" * (len(CELLS) + 2) + "|")
    for name, start, binary in stores:
        if binary is None:
            continue
        with tempfile.TemporaryDirectory(prefix="minikv-cluster.", dir=os.environ.get("MINIKV_BENCH_DIR")) as home, ExitStack() as stack:
            store = start(binary, stack, Path(home))
            settle = args.settle if len(store.pids) > 1 else 5
            print(f"| {name} | {' | '.join(row(name, store, args.seconds, settle))} |", flush=True)


if __name__ == "__main__":
    main()
