"""Overloads one node, and a gateway in front of three nodes, while a quiet tenant sends 25 small PUTs and 25 GETs per second.

Each load runs alone with the clients that saturate two cores, and then with ten times as many. In the row `stalled`, the clients
of `get-large` stay as they are, and 500 downloads that read nothing are added. The row `idle` adds 10,000 idle connections.

With --memory, each server runs in a cgroup, and the last column is its anonymous memory and socket buffers instead of its RSS.
The exit status is 1 if a server has exited, or if there was an error other than SlowDown.
Run `cargo build --release -p minikv -p s3load` first.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

from faults.accidents.client import ROOT
from faults.accidents.lab import Lab, form_store
from faults.accidents.node import Node
from faults.accidents.tenants import (
    QUIET,
    add_gateway,
    add_keys,
    add_quiet_tenant,
    memory_mib,
    stalled_downloads,
    terms,
)
from shared.launcher import RELEASE

Result = dict[str, Any]
# Stalled downloads use bandwidth until their buffers are full. Only the quiet tenant is measured meanwhile.
FILL_SECONDS = 4


@dataclass
class Load:
    options: str
    clients: int


GET_LARGE = Load("--op get --size 1MiB --objects 64 --prefix large/ --no-preload", 16)
LOADS = {
    "get": Load("--op get --size 4KiB --objects 1000 --prefix small/ --no-preload", 64),
    "get-large": GET_LARGE,
    "list": Load("--op list --prefix f --list-from first --no-preload", 16),
    "put": Load("--op put --size 4KiB", 64),
    "put-large": Load("--op put --size 2MiB", 16),
    "stalled": GET_LARGE,
    "idle": GET_LARGE,
}


def start(node: Node, user: tuple[str, str], options: str) -> "subprocess.Popen[str]":
    line = [str(RELEASE / "s3load"), "--endpoint", f"http://{node.s3}", "--access", user[0], "--secret", user[1], "--seed", "1"]
    bucket = "quiet" if user == QUIET else "data"
    return subprocess.Popen([*line, "--bucket", bucket, *options.split()], stdout=subprocess.PIPE, text=True)


def finish(process: "subprocess.Popen[str]") -> Result:
    result: Result = json.loads(process.communicate()[0].splitlines()[-1])
    return result


def used_mib(node: Node) -> int:
    assert node.is_running(), f"{node} has exited"
    return node.cgroup.used_mib() if node.cgroup else memory_mib(node, "VmRSS")


def print_row(name: str, entry: Node, nodes: list[Node], seconds: int) -> int:
    """Returns the number of errors other than SlowDown."""
    load, timing = LOADS[name], f"--warmup 0 --duration {seconds}"
    peak = finish(start(entry, ROOT, f"{load.options} {timing} --concurrency {load.clients}"))
    terms_before = terms(nodes[0])
    with ExitStack() as stack:
        if name == "idle":
            stack.enter_context(stalled_downloads(entry, "/data?location", 10_000))
        timing_of_quiet = f"--duration {seconds + (FILL_SECONDS if name == 'stalled' else 0)} --rate 25 --concurrency 8 --size 4KiB"
        quiet = [start(entry, QUIET, f"{op} {timing_of_quiet}") for op in ("--op put", "--op get --objects 10 --prefix read/ --no-preload")]
        if name == "stalled":
            stack.enter_context(stalled_downloads(entry, "/data/huge", 500))
            time.sleep(FILL_SECONDS)
        clients = load.clients * (1 if name in ("stalled", "idle") else 10)
        noisy = start(entry, ROOT, f"{load.options} {timing} --concurrency {clients}")
        memory = [0, 0]
        while noisy.poll() is None:
            memory = [max(memory[0], used_mib(entry)), max(memory[1], *map(used_mib, nodes))]
            time.sleep(0.2)
        over, others = finish(noisy), [finish(process) for process in quiet]
    cells = [
        f"{peak['ops_per_s']:,.0f}",
        f"{over['ops_per_s'] / peak['ops_per_s']:.0%}",
        f"{over['errors_throttled']}; {over['errors'] - over['errors_throttled']}",
        "; ".join(f"{other['p99_ms']:.0f}" for other in others),
        str(sum(other["errors"] for other in others)),
        str(sum(terms(nodes[0])) - sum(terms_before)),
        str(memory[0]) if entry in nodes else f"{memory[0]}; {memory[1]}",
    ]
    errors = [result["first_error"] for result in (peak, over, *others) if result["errors"] > result["errors_throttled"]]
    print(f"| {name} | {' | '.join(cells)} | {errors[0] if errors else ''}", flush=True)
    return sum(int(result["errors"] - result["errors_throttled"]) for result in (peak, over, *others))


def prepare(lab: Lab, has_gateway: bool, drives: int, settle: int) -> tuple[Node, list[Node]]:
    nodes = [lab.member(drives) for _ in range(3)] if has_gateway else [lab.node_with_directories(drives)]
    form_store(*nodes)
    formed = time.monotonic()
    add_quiet_tenant(nodes[0])
    add_keys(nodes[0], range(50_000), 500)
    nodes[0].require("PUT", "/data/huge", os.urandom(32 << 20))
    for user, objects in (ROOT, "4KiB --count 1000 --prefix small/"), (ROOT, "1MiB --count 64 --prefix large/"), (QUIET, "4KiB --count 10 --prefix read/"):
        assert finish(start(nodes[0], user, f"--op put --size {objects}"))["errors"] == 0
    if drives:
        nodes[0].insist("drive", "flush")
    if not has_gateway:
        return nodes[0], nodes
    gateway = add_gateway(lab, nodes[0])
    nodes[0].insist("rebalance", "--yes")
    time.sleep(max(0, formed + settle - time.monotonic()))
    return gateway, nodes


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh overload", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--load", action="append", choices=LOADS, help="run only this load; may be repeated")
    parser.add_argument("--only", choices=["node", "gateway"])
    parser.add_argument("--drives", type=int, default=0, help="per node (default: 0)")
    parser.add_argument("--seconds", type=int, default=8, help="per measurement (default: 8)")
    parser.add_argument("--settle", type=int, default=20, metavar="SECONDS", help="time for leaders to spread (default: 20)")
    parser.add_argument("--memory", type=int, default=0, metavar="MIB", help="limit each server's memory; needs root")
    args, errors = parser.parse_args(), 0
    for setup in [args.only] if args.only else ["node", "gateway"]:
        print(f"\n| {setup} | Requests/s | Overloaded | SlowDown; other errors | Quiet p99 of PUT; GET (ms) | Quiet errors | Elections | Memory (MiB) |")
        print("|---" * 8 + "|")
        with Lab(args.binary) as lab:
            lab.memory_mib = args.memory
            entry, nodes = prepare(lab, setup == "gateway", args.drives, args.settle)
            for name in args.load or LOADS:
                errors += print_row(name, entry, nodes, args.seconds)
    sys.exit(errors > 0)


if __name__ == "__main__":
    main()
