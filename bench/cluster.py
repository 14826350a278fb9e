"""Compares three nodes of minikv with one node, and with three nodes of Garage and MinIO, in the same run.

Run `cargo build --release -p minikv -p s3load` first. The figures are the CPU time of all of a store's processes.
Garage keeps three replicas and, by default, does not fsync. MinIO has two drives per node.
"""

import argparse
import os
import secrets
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from compare import PER_OPERATION, Cell, measure
from harness import responds
from shared import garage, launcher
from shared.launcher import (
    RELEASE,
    cpu_seconds,
    scratch,
    until,
)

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
    "RUST_LOG": "error",
}


@dataclass
class Store:
    urls: list[str]
    pids: list[int]


def local_store(*nodes: launcher.Server) -> Store:
    return Store([f"http://127.0.0.1:{node.port}" for node in nodes], [node.pid for node in nodes])


def spawn(stack: ExitStack, command: list[str], log: Path) -> int:
    return stack.enter_context(launcher.process(command, log, settings=ENVIRONMENT))


def start_node(binary: str, stack: ExitStack, home: Path) -> Store:
    return local_store(stack.enter_context(launcher.minikv(binary, home, settings=ENVIRONMENT)))


def start_cluster(binary: str, stack: ExitStack, home: Path) -> Store:
    return local_store(*stack.enter_context(launcher.dev_cluster(binary, home, settings=ENVIRONMENT)))


def start_minio(binary: str, stack: ExitStack, home: Path) -> Store:
    drives = [f"http://{host}:{9200 + node}{home}/{node}-{drive}" for node, host in enumerate(HOSTS) for drive in range(2)]
    addresses = [f"{host}:{9200 + node}" for node, host in enumerate(HOSTS)]
    pids = [spawn(stack, [binary, "server", f"--address={at}", *drives], home / f"log-{at[-1]}") for at in addresses]
    for address in addresses:
        until("MinIO is ready", partial(responds, f"http://{address}/minio/health/cluster"), 0.5)
    return Store([f"http://{address}" for address in addresses], pids)


def start_garage(binary: str, stack: ExitStack, home: Path, hosts: list[str] = HOSTS) -> Store:
    def run(node: int, *arguments: str) -> str:
        command = [binary, "-c", f"{home}/{node}.toml", *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()

    secret, pids = secrets.token_hex(32), []
    for node, host in enumerate(hosts):
        (home / f"{node}.toml").write_text(garage.configuration(home, node, host, len(hosts), secret))
        pids.append(spawn(stack, [binary, "-c", f"{home}/{node}.toml", "server"], home / f"log-{node}"))
    time.sleep(3)
    garage.apply_layout(run, len(hosts))
    for host in hosts:
        until("Garage is ready", partial(responds, f"http://{host}:{garage.ADMIN_PORT}/health"), 0.5)
    garage.add_key(run, ACCESS, SECRET)
    return Store([f"http://{host}:{garage.S3_PORT}" for host in hosts], pids)


def row(name: str, store: Store, seconds: int, settle: float) -> list[str]:
    time.sleep(settle)
    before = cpu_seconds(*store.pids)
    time.sleep(2 * seconds)
    idle = (cpu_seconds(*store.pids) - before) * 500 / seconds
    server = [",".join(store.urls), ",".join(map(str, store.pids)), ACCESS, SECRET]
    costs = [measure(name, server, cell, seconds, "us-east-1")[0] for cell in CELLS]
    return [f"{figure:.3g}" for figure in [*costs, idle]]


def restart_in_network_namespace() -> None:
    """MinIO's nodes need addresses that are not loopback addresses."""
    script = ["ip link set lo up", *(f"ip address add {host}/32 dev lo" for host in HOSTS), 'exec "$@" --isolated']
    os.execvp("unshare", ["unshare", "--map-root-user", "--net", "sh", "-ec", "\n".join(script), "sh", sys.executable, *sys.argv])


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh cluster", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seconds", nargs="?", type=int, default=5, help="per operation (default: 5)")
    parser.add_argument("--minikv", default=str(RELEASE / "minikv"), metavar="BINARY")
    parser.add_argument("--garage", metavar="BINARY")
    parser.add_argument("--minio", metavar="BINARY")
    parser.add_argument("--settle", type=float, default=70, metavar="SECONDS", help="time for a cluster to settle (default: 70)")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not args.isolated:
        restart_in_network_namespace()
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
        with scratch() as home, ExitStack() as stack:
            store = start(binary, stack, home)
            settle = args.settle if len(store.pids) > 1 else 5
            print(f"| {name} | {' | '.join(row(name, store, args.seconds, settle))} |", flush=True)


if __name__ == "__main__":
    main()
