"""Compares the server's CPU time for every operation in a small store, and in one with ten times the unrelated items.

  bench/run.sh operations BINARY [SCENARIO...]

The items are tenants, buckets, objects, users, groups, access keys, policies, quotas, rules, targets and sites. The run fails if an
operation of the route tables has no call, or if its cost grows over 1.5 times as much as its response.
WHOLE_STORE lists the exceptions.

It measures the usual cost on one node, not rare work such as building an index. It omits what has no row in those tables:
gRPC, watches, browser forms, websites, S3 Control, the console and most of STS. Needs the Python packages minio and cryptography.
"""

import argparse
import os
import sys

from faults.accidents.lab import Lab, form_store, isolate
from faults.accidents.node import Node
from shared.operations_calls import SCENARIOS, Scenario
from shared.operations_store import Peers, Samples, Store, routed_operations

GROWTH, TOLERANCE = 10, 1.5
# A scenario gets another batch of rounds as long as one of its calls is over the limit.
# On a busy machine, the ratio of a cheap call can still be off by half after 20 rounds.
ROUNDS, BATCHES = 5, 16
# Calls to which no item is unrelated.
WHOLE_STORE = {
    "auditVerify": "checks every record",
    "usageHistory": "adds up all tenants",
    "metering": "adds up all tenants",
    "summary": "checks every target, site and pack",
    "drives": "surveys every pack",
    "erasure": "surveys every pack",
    "setScheme": "starts a survey of every pack",
    "purgeDrives": "starts a check of every file on the drives",
    "minio:Info": "counts all buckets",
}


def reason_to_grow(name: str, small: Samples, large: Samples) -> str:
    return "larger response" if large.response_bytes > TOLERANCE * small.response_bytes else WHOLE_STORE.get(name, "")


def is_too_costly(name: str, small: Samples, large: Samples) -> bool:
    growth = GROWTH if name in WHOLE_STORE else max(1, large.response_bytes / max(1, small.response_bytes))
    return large.cost > small.cost * TOLERANCE * growth


def measure(scenario: Scenario, small: Store, large: Store) -> list[tuple[str, Samples, Samples]]:
    for store in small, large:
        store.samples.clear()
    for _ in range(BATCHES):
        for store in [small, large] * ROUNDS:
            store.reconnect()
            scenario(store)
        results = [(name, samples, large.samples[name]) for name, samples in small.samples.items()]
        if not any(is_too_costly(*result) for result in results):
            break
    return results


def start(lab: Lab, drives: int) -> Node:
    node = lab.member(drives)
    form_store(node)
    return node


def main() -> int:
    scenarios = {scenario.__name__: scenario for scenario in SCENARIOS}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("only", metavar="SCENARIO", nargs="*", help=", ".join(scenarios))
    parser.add_argument("--tenants", type=int, default=50, help="unrelated tenants in the small store (default: 50)")
    options = parser.parse_intermixed_args()
    if unknown := set(options.only) - set(scenarios):
        parser.error(f"there is no scenario {min(unknown)}")
    isolate()
    with Lab(options.binary) as lab:
        peers = Peers(start(lab, 0))
        stores = [Store(start(lab, 3), peers, size) for size in (options.tenants, GROWTH * options.tenants)]
        routed, called, failures = routed_operations(stores[0].node), set(), []
        print(f"{'CPU time in ms':46}{'small':>8}{'large':>8}{'ratio':>7}")
        for scenario in options.only or scenarios:
            for name, small, large in measure(scenarios[scenario], *stores):
                called.add(name.split()[0])
                note = f"only as a rejection ({small.status})" if small.status >= 400 else reason_to_grow(name, small, large)
                if is_too_costly(name, small, large):
                    failures.append(name)
                    note = f"FAIL {note}"
                print(f"{name:46}{small.cost:8.2f}{large.cost:8.2f}{large.cost / small.cost:7.1f}  {note}".rstrip(), flush=True)
    if not options.only:
        failures += [f"{name} has no call" for name in sorted(routed - called)]
    print(f"{len(routed & called)} of {len(routed)} operations called, {len(failures)} failures", *failures, sep="\n  ")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
