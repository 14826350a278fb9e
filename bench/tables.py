"""Prints the main tables of docs/reference/performance.md, and the machine that they were measured on.

Run `cargo build --release -p minikv -p s3load` first. minikv is compared with those of `minio`, `garage`, `versitygw` and `etcd`
that are in PATH. Needs root for loop devices, the grpcio and boto3 packages, 15 GiB of temporary space, and an otherwise idle machine.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from cluster import ACCESS, ENVIRONMENT, SECRET, Store, local_store, spawn, start_garage
from compare import CELLS
from harness import free_port, responds
from shared import chart, launcher
from shared.launcher import (
    RELEASE,
    scratch,
    until,
)

MINIKV = str(RELEASE / "minikv")
DOCS = Path(__file__).resolve().parents[1] / "docs"
PEERS = {name: path for name in ("minio", "garage", "versitygw", "etcd") if (path := shutil.which(name))}


def run(benchmark: str, *arguments: str) -> None:
    subprocess.run([Path(__file__).with_name("run.sh"), benchmark, *arguments], check=True)


def peer_options(*names: str) -> list[str]:
    return [f"--{name}={PEERS[name]}" for name in names if name in PEERS]


def start_peer(name: str, stack: ExitStack, home: Path) -> Store:
    """Starts one node with one directory."""
    if name == "garage":
        return start_garage(PEERS[name], stack, home, ["127.0.0.1"])
    if name == "minio":
        return local_store(stack.enter_context(launcher.minio(PEERS[name], home, settings=ENVIRONMENT)))
    address, data = f"127.0.0.1:{free_port()}", home / "data"
    data.mkdir()
    options = [f"--port={address}", f"--access={ACCESS}", f"--secret={SECRET}", "--health=/health", "--quiet", "posix"]
    pid = spawn(stack, [PEERS[name], *options, str(data)], home / "log")
    until(f"{name} is ready", partial(responds, f"http://{address}/health"))
    return Store([f"http://{address}"], [pid])


def operations(*options: str) -> None:
    servers = [f"minikv={MINIKV}"]
    with ExitStack() as stack:
        for name in (name for name in PEERS if name != "etcd"):
            home = stack.enter_context(scratch())
            store = start_peer(name, stack, home)
            servers.append(f"{name}={store.urls[0]},{store.pids[0]},{ACCESS},{SECRET}")
        run("compare", *servers, "--rounds=1", *options)


SECTIONS: dict[str, Callable[[], None]] = {
    "operations": operations,
    "large-objects": partial(run, "drives", *peer_options("minio"), "--gib=4", "writes"),
    "uploads": partial(run, "drives", *peer_options("minio"), "--gib=3", "uploads"),
    "downloads": partial(run, "drives", *peer_options("minio"), "downloads"),
    "small-objects": partial(run, "drives", *peer_options("minio"), "--gib=1", "cpu"),
    "transfers": partial(run, "transfers", *peer_options("minio")),
    "cluster": partial(run, "cluster", *peer_options("minio", "garage"), "--settle=15", "3"),
    "keys": partial(run, "keys", f"minikv={MINIKV}", *(option.removeprefix("--") for option in peer_options("etcd"))),
    "listings": partial(run, "listings", MINIKV, *peer_options("minio"), "--keys=10000000"),
    "compression": partial(run, "compression", "2"),
    "backups": partial(run, "backup", "1"),
}


def draw_chart() -> None:
    """Draws the published figures, so that the README agrees with the manual."""
    costs = chart.parse_costs((DOCS / "reference/performance.md").read_text(encoding="utf-8"))
    image = DOCS / "images/cost.svg"
    image.write_text(chart.draw(costs), encoding="utf-8")
    print(f"wrote {image}")


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh tables", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", action="append", choices=SECTIONS, help="print only this table; may be repeated")
    parser.add_argument("--row", action="append", choices=CELLS, help="print only this row of the table `operations`; may be repeated")
    parser.add_argument("--chart", action="store_true", help="only redraw the README's chart from the published table; needs no build")
    arguments = parser.parse_args()
    if arguments.chart:
        draw_chart()
        return
    sections = SECTIONS | {"operations": partial(operations, *(f"--cell={row}" for row in arguments.row or []))}
    names = arguments.only or (["operations"] if arguments.row else sections)
    models = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text()) or [os.uname().machine]
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    print(f"{os.cpu_count()} cores of {models[0]}, {memory_gib:.0f} GiB of memory; peers: {', '.join(PEERS) or 'none'}")
    failed = []
    for name in names:
        print(f"\n## {name}\n", flush=True)
        try:
            sections[name]()
        except subprocess.CalledProcessError:
            failed.append(name)
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
