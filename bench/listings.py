"""Measures the server CPU time of one listing, in ms, for 500 folders of 100 keys.

Columns: one node of each binary, five nodes of the first, optionally one node of the first with more keys in the same folders, and
optionally MinIO. Idle CPU time is subtracted. Run `cargo build --release -p s3load` first.
"""

import argparse
import json
import os
import subprocess
import time
from pathlib import Path
from typing import Any

from faults.accidents.client import ROOT
from faults.accidents.lab import Lab, form_store
from faults.accidents.tenants import add_keys
from shared import launcher
from shared.launcher import (
    RELEASE,
    cpu_seconds,
)

KEYS, FOLDERS = 50_000, 500
SECONDS = 2
# For each listing, its options and the lines of its response with 50,000 keys.
LISTINGS = {
    "The 500 folders": (["--prefix", "", "--delimiter", "/"], FOLDERS),
    "A prefix that matches nothing, `max-keys=1`": (["--prefix", "f250/absent/", "--page-size", "1"], 0),
    "100 keys of one folder": (["--prefix", "f250/", "--delimiter", "/", "--page-size", "100"], 100),
    "1,000 keys": (["--prefix", ""], 1000),
}


def s3load(address: str, *options: str) -> Any:
    line = [str(RELEASE / "s3load"), "--endpoint", f"http://{address}", "--access", ROOT[0], "--secret", ROOT[1], "--bucket", "data"]
    return json.loads(subprocess.check_output([*line, *options], text=True).splitlines()[-1])


def cpu_ms(pids: list[int]) -> float:
    return 1000 * cpu_seconds(*pids)


def idle_ms_per_second(pids: list[int]) -> float:
    """Waits until merges and other work that the writes caused have ended."""
    previous = float("inf")
    while True:
        before = cpu_ms(pids)
        time.sleep(2)
        rate = (cpu_ms(pids) - before) / 2
        if rate < 200 and rate >= previous:
            return previous
        previous = rate


def column(address: str, pids: list[int]) -> list[float]:
    idle, costs = idle_ms_per_second(pids), []
    for options, lines in LISTINGS.values():
        listing = ["--op", "list", "--no-preload", "--list-from", "first", "--concurrency", "1", *options]
        s3load(address, *listing, "--count", "3")
        before = cpu_ms(pids)
        result = s3load(address, *listing, "--duration", str(SECONDS))
        assert result["keys_listed"] == lines * result["ops"], result
        costs.append((cpu_ms(pids) - before - idle * result["seconds"]) / result["ops"])
    return costs


def measure_minikv(binary: str, count: int, keys: int) -> list[float]:
    with Lab(binary) as lab:
        nodes = [lab.member() for _ in range(count)]
        form_store(*nodes)
        add_keys(nodes[0], range(keys), FOLDERS)
        return column(nodes[0].s3, [node.process.pid for node in nodes if node.process])


def measure_minio(binary: str) -> list[float]:
    with Lab(binary) as lab, launcher.minio(binary, lab.home, settings={"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1]}) as server:
        address = f"127.0.0.1:{server.port}"
        s3load(address, "--op", "put", "--create-bucket", "--size", "1", "--prefix", "", "--folders", str(FOLDERS), "--count", str(KEYS))
        return column(address, [server.pid])


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh listings", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="BINARY", type=os.path.abspath)
    parser.add_argument("--minio", metavar="BINARY")
    parser.add_argument("--keys", type=int, help="the number of keys in the additional column, such as 10000000")
    args = parser.parse_args()
    columns = {Path(binary).name: measure_minikv(binary, 1, KEYS) for binary in args.binaries}
    columns["Five nodes"] = measure_minikv(args.binaries[0], 5, KEYS)
    if args.keys:
        columns[f"{args.keys:,} keys"] = measure_minikv(args.binaries[0], 1, args.keys)
    if args.minio:
        columns["MinIO"] = measure_minio(args.minio)
    print(f"| Listing | {' | '.join(columns)} |\n" + "|---" * (len(columns) + 1) + "|")
    for row, title in enumerate(LISTINGS):
        print(f"| {title} | {' | '.join(f'{costs[row]:.3g}' for costs in columns.values())} |")


if __name__ == "__main__":
    main()
