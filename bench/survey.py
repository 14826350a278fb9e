"""Measures the work per item of each operation and command, at two sizes, on one node and through a gateway 5 ms away.

  bench/run.sh survey BINARY [SCENARIO...]

Each row is one run, at a usual size or at ten times that. It shows the milliseconds in total, and per item: the client's requests, the
gateway's consecutive round trips to the node, the node's fsyncs, the bytes sent or logged, and the CPU time of servers and command.
A gateway has no row for a request that only nodes serve, and a recovery has no counts.

The run fails if a count exceeds its entry in LIMITS. A whole run also fails if an operation or command is neither measured at two sizes
nor listed in shared/survey_coverage.py. Needs the Python packages minio and cryptography.
"""

import argparse
import os
import sys
from contextlib import ExitStack

from faults.accidents.lab import Lab, form_store, isolate
from shared import survey_coverage
from shared.operations_store import Peers
from shared.survey_scenarios import SCENARIOS
from shared.survey_site import Site, Work

LAYOUTS = "node", "gateway"
# The most work per item at the larger size. They leave a margin, because how much concurrent work shares depends on timing.
LIMITS: dict[str, dict[str, float]] = {
    "GetObject as a new caller": {"round_trips": 0.4},
    "explain": {"round_trips": 0.4},
    "`apply` of new buckets": {"fsyncs": 3},
    "`apply` of changed buckets": {"fsyncs": 6},
    "applyState of tenants": {"fsyncs": 4},
    "targets": {"round_trips": 0.5},
    "summary with targets": {"round_trips": 0.5},
    "metrics with targets": {"round_trips": 0.5},
    "replication": {"round_trips": 2.5},
    "PutBucketNotificationConfiguration": {"round_trips": 0.7},
    "PutBucketReplication": {"round_trips": 0.7},
    "minio:ListPolicies": {"round_trips": 1.5},
    "minio:AccountInfo": {"round_trips": 1},
    "`group add`": {"requests": 1.1},
    "`group remove`": {"requests": 1.1},
    "`session revoke`": {"requests": 1.1},
}


def row(name: str, layout: str, items: int, work: Work) -> str:
    counts = "".join(f"{count / items:9.3f}" for count in (work.requests, work.round_trips, work.fsyncs))
    return f"{name:46}{layout:8}{items:6}{work.ms:9.1f}{counts}{work.bytes / items:10.0f}{work.cpu_ms / items:9.3f}"


def excesses(name: str, layout: str, items: int, work: Work) -> list[str]:
    counts = [(what, getattr(work, what) / items, limit) for what, limit in LIMITS.get(name, {}).items()]
    return [f"{name} on a {layout}: {count:.2f} {what} per item, limit {limit}" for what, count, limit in counts if count > limit]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("only", metavar="SCENARIO", nargs="*", choices=SCENARIOS, help=", ".join(SCENARIOS))
    parser.add_argument("--layout", choices=LAYOUTS, help="measure only this one")
    parser.add_argument("--large", action="store_true", help="measure only the larger size")
    options = parser.parse_intermixed_args()
    isolate()
    failures: list[str] = []
    measured: set[tuple[str, str]] = set()
    with Lab(options.binary) as lab:
        other = lab.member()
        form_store(other)
        peers = Peers(other)
        for title in options.only or SCENARIOS:
            scenario, rows = SCENARIOS[title], dict[str, list[str]]()
            for layout in [options.layout] if options.layout else LAYOUTS:
                if layout == "gateway" and scenario.needs_node:
                    continue
                for size in scenario.sizes[-1:] if options.large else scenario.sizes:
                    with ExitStack() as cleanup:
                        site = Site(lab, cleanup, peers, size, layout == "gateway", scenario.drives)
                        scenario.run(site)
                    for name, work in site.results.items():
                        rows.setdefault(name, []).append(row(name, layout, size, work))
                        if size > scenario.sizes[0]:
                            measured.add((name, layout))
                            failures += excesses(name, layout, size, work)
            print(f"\n{f'{title} ({scenario.unit})':54} items       ms requests    trips   fsyncs     bytes   CPU ms")
            print(*(line for lines in rows.values() for line in lines), sep="\n", flush=True)
        if not options.only and not options.layout:
            failures += survey_coverage.gaps(other, {name for name, _ in measured})
            needed = [(name, "gateway" if "round_trips" in limits else "node") for name, limits in LIMITS.items()]
            failures += [f"{name} has a limit, but is not measured on a {layout}" for name, layout in needed if (name, layout) not in measured]
    print(f"\n{len(failures)} failures", *failures, sep="\n  ")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
