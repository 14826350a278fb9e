"""Runs a test for each known accident, several at a time.

  PYTHONPATH=compat-tests python3 -m faults.accidents.run BINARY [WORD...]

Tests of disks need root and loop devices. Tests of clocks need faketime and a dynamically linked binary.
"""

import importlib
import sys

from .cases import CASES
from .lab import Lab, isolate
from .runner import argument_parser, run_here, run_selected

# Those with the longest tests come first.
TOPICS = [
    "cluster_growth",
    "cost_of_scans",
    "bounded_pages",
    "disk_sleep",
    "delivery_queues",
    "backups",
    "backups_progress",
    "backups_scheduled",
    "backups_unreadable",
    "node_restores",
    "standby",
    "clocks",
    "certificates",
    "healing",
    "reclaiming_garbage",
    "space",
    "drives",
    "mirror",
    "direct_writes",
    "data_dir_snapshots",
    "cut_links",
    "foreign_files",
    "file_systems",
    "cost_of_large_tables",
    "memory_and_file_limits",
    "overload",
    "tenant_rates",
    "usable_capacity",
    "summary",
]


def main() -> int:
    parser = argument_parser(__doc__, jobs=6)
    parser.add_argument("--full", action="store_true", help="include the variants of each test")
    parser.add_argument("--patience", type=float, default=1, help="multiplies the time limits for recoveries, for a busy machine")
    options = parser.parse_intermixed_args()
    for topic in TOPICS:
        importlib.import_module(f"faults.accidents.test_{topic}")
    if options.child is not None:
        isolate()
        return run_here(CASES[options.child], lambda: Lab(options.binary, options.patience))
    cases = [case for case in CASES if options.full or not case.variant]
    # Tests of overload saturate the machine, which would fail the time limits of others.
    return run_selected("faults.accidents.run", cases, parser, options, alone=("overload:",))


if __name__ == "__main__":
    sys.exit(main())
