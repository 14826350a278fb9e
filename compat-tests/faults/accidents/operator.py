"""Causes random accidents under a light load, and checks that the store recovers and loses no acknowledged write.

  PYTHONPATH=compat-tests python3 -m faults.accidents.operator BINARY --nodes 5 --minutes 60 --seed 1

Each round has every action once. The seed determines the actions and their targets, but not their timing.
A failure keeps the logs and fails the run, which continues with a new store and the next seed.
With --properties, it checks those of `properties.py` once instead, on one, two or three nodes with unequal drives.
Needs root, loop devices, ext4, XFS, faketime and a dynamically linked binary.
"""

import argparse
import os
import random
import sys
import time
import traceback
from collections import Counter
from collections.abc import Iterator

from .actions import ACTIONS, CLUSTER_ACTIONS, Action, change_clock
from .deployment import Deployment, say
from .lab import Lab, Unsupported, isolate
from .properties import PROPERTIES, check_properties

FULL_CHECK_SECONDS = 180
MAX_FAILURES = 5


def rounds(actions: list[Action], seed: int, count: int) -> Iterator[Action]:
    chance = random.Random(seed)
    for _ in range(count):
        yield from chance.sample(actions, len(actions))


def operate(store: Deployment, actions: Iterator[Action], deadline: float, counts: Counter[str]) -> None:
    with store.load.running():
        store.nodes[0].insist("drive", "flush")
        store.wait_for_health()
        last_full_check = time.monotonic()
        for action in actions:
            say(action.__name__)
            store.action_began = time.time()
            action(store)
            store.wait_for_health()
            store.wait_for_writes()
            store.check_sample()
            if time.monotonic() > last_full_check + FULL_CHECK_SECONDS:
                store.check_all()
                last_full_check = time.monotonic()
            store.wait_for_health()
            counts[action.__name__] += 1
            if time.monotonic() > deadline:
                break
    say("read every object through every node")
    store.load.check(store.load.records(), store.nodes, store.timeout)
    for node in store.nodes:
        store.check_all([node])
        node.insist("verify", "--deep")
    writes = ", ".join(f"{count} {what}" for what, count in sorted(store.load.counts().items()))
    say(f"{len(store.load.existing())} objects, {store.load.reads} checked reads; writes: {writes}")


def main() -> int:
    names = [action.__name__ for action in ACTIONS + CLUSTER_ACTIONS]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, epilog="actions: " + " ".join(names))
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--nodes", type=int, choices=[1, 2, 3, 5], default=1)
    parser.add_argument("--properties", type=int, nargs="+", choices=list(PROPERTIES), help="default with two or three nodes: all")
    parser.add_argument("--minutes", type=float, default=20, help="begin no action after this time (default: 20)")
    parser.add_argument("--rounds", type=int, default=sys.maxsize, help="end after this many rounds, or at the first failure")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--timeout", type=float, default=600, metavar="SECONDS", help="limit for each recovery (default: 600)")
    parser.add_argument("--only", nargs="+", choices=names, default=names, metavar="ACTION")
    parser.add_argument("--without", nargs="+", choices=names, default=[], metavar="ACTION")
    options = parser.parse_args()
    properties = options.properties or (list(PROPERTIES) if options.nodes in (2, 3) else [])
    if properties and options.nodes > 3:
        parser.error("the properties are checked on up to three nodes")
    selected = set(options.only) - set(options.without)
    actions = [action for action in ACTIONS + (CLUSTER_ACTIONS if options.nodes > 1 else []) if action.__name__ in selected]
    if not actions:
        parser.error("no action is selected for this number of nodes")

    isolate()
    deadline = time.monotonic() + options.minutes * 60
    failures: list[str] = []
    counts = Counter({action.__name__: 0 for action in actions if not properties})
    for seed in range(options.seed, options.seed + MAX_FAILURES):
        try:
            with Lab(options.binary) as lab:
                say(f"seed {seed}, in {lab.home}")
                if properties:
                    check_properties(lab, properties, options.nodes, seed, options.timeout)
                    break
                if change_clock in actions:
                    lab.use_fake_clocks()
                operate(Deployment(lab, options.nodes, seed, options.timeout), rounds(actions, seed, options.rounds), deadline, counts)
            break
        except Unsupported as reason:
            print(f"skipped: random operator actions: {reason}")
            return 1 if failures else 0
        except Exception as error:  # noqa: BLE001 (reported below)
            say(traceback.format_exc())
            failures.append(f"FAIL seed {seed}: {error}")
            if properties or time.monotonic() > deadline or options.rounds != sys.maxsize:
                break
    print(*(f"{count:5} {name}" for name, count in counts.items()), *failures, sep="\n")
    print("0 passed, 1 failed" if failures else "1 passed, 0 failed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
