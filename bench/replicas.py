"""Compares the CPU time of an S3 PUT on three nodes with that on one node, in alternating runs.

Run `cargo build --release -p minikv -p s3load` first. The figures are medians, and cover all nodes.
"""

import argparse
import time
from contextlib import ExitStack
from statistics import median

from cluster import ACCESS, CELLS, SECRET, start_cluster, start_node
from compare import measure
from shared.launcher import RELEASE, scratch


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh replicas", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minikv", default=str(RELEASE / "minikv"), metavar="BINARY")
    parser.add_argument("--seconds", type=int, default=3, help="duration of each run (default: 3)")
    parser.add_argument("--rounds", type=int, default=3, help="runs per store (default: 3)")
    parser.add_argument("--settle", type=float, default=15, metavar="SECONDS", help="time for the cluster to settle (default: 15)")
    args = parser.parse_args()
    print("| Operation | One node | Three nodes | Ratio | Ratio in each round |\n" + "|---" * 5 + "|")
    for cell in (cell for cell in CELLS if cell.title.startswith("PUT")):
        # New stores, so that the background work after one operation is not charged to the next.
        with ExitStack() as stack:
            stores = [start(args.minikv, stack, stack.enter_context(scratch())) for start in (start_node, start_cluster)]
            servers = [[",".join(store.urls), ",".join(map(str, store.pids)), ACCESS, SECRET] for store in stores]
            time.sleep(args.settle)
            rounds = [[measure("minikv", server, cell, args.seconds, "us-east-1")[0] for server in servers] for _ in range(args.rounds)]
        ratios = ", ".join(f"{three / one:.2f}" for one, three in rounds)
        one, three = map(median, zip(*rounds, strict=True))
        print(f"| {cell.title} | {one:.3g} | {three:.3g} | {three / one:.2f} | {ratios} |", flush=True)


if __name__ == "__main__":
    main()
