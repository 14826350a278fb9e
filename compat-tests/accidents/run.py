"""Runs a test for each known accident, several at a time.

  PYTHONPATH=compat-tests python3 -m accidents.run BINARY [WORD...]

Tests of disks need root and loop devices. Tests of clocks need faketime and a dynamically linked binary.
"""

import argparse
import importlib
import os
import subprocess
import sys
import time

from .cases import CASES, Case
from .lab import Lab, Unsupported, isolate
from .objects import in_parallel

# Those with the longest tests come first.
TOPICS = [
    "cluster_growth",
    "cost_of_scans",
    "bounded_pages",
    "disk_sleep",
    "delivery_queues",
    "backups",
    "backups_scheduled",
    "node_restores",
    "standby",
    "clocks",
    "healing",
    "reclaiming_garbage",
    "space",
    "drives",
    "mirror",
    "direct_writes",
    "data_dir_snapshots",
    "cut_links",
    "foreign_files",
    "cost_of_large_tables",
    "memory_and_file_limits",
    "overload",
    "tenant_rates",
    "usable_capacity",
    "summary",
]
EXIT_SKIPPED = 77


def run_here(index: int, options: argparse.Namespace) -> int:
    isolate()
    try:
        with Lab(options.binary, options.patience, port_block=index) as lab:
            CASES[index].test(lab, **CASES[index].arguments)
    except Unsupported as reason:
        print(reason)
        return EXIT_SKIPPED
    return 0


def run_in_child(case: Case) -> int:
    began = time.monotonic()
    line = [sys.executable, "-m", "accidents.run", *sys.argv[1:], "--child", str(CASES.index(case))]
    done = subprocess.run(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode == EXIT_SKIPPED:
        print(f"skipped: {case.name}: {done.stdout}", end="", flush=True)
    else:
        print(f"{'FAIL' if done.returncode else 'ok'} {case.name} ({time.monotonic() - began:.0f} s)\n{done.stdout}", end="", flush=True)
    return done.returncode


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("words", metavar="WORD", nargs="*", help="run only the tests whose name contains one of these")
    parser.add_argument("--full", action="store_true", help="include the variants of each test")
    parser.add_argument("--list", action="store_true", help="only print the names")
    parser.add_argument("--jobs", type=int, default=6, help="tests that run at the same time (default: 6)")
    parser.add_argument("--patience", type=float, default=1, help="multiplies the time limits for recoveries, for a busy machine")
    parser.add_argument("--child", type=int, help=argparse.SUPPRESS)
    options = parser.parse_intermixed_args()
    for topic in TOPICS:
        importlib.import_module(f"accidents.test_{topic}")
    if options.child is not None:
        return run_here(options.child, options)

    cases = [case for case in CASES if options.full or not case.variant]
    for word in options.words:
        if not any(word in case.name for case in cases):
            parser.error(f"no test has {word} in its name; see --list and --full")
    cases = [case for case in cases if any(word in case.name for word in options.words or [""])]
    if options.list:
        print(*(case.name for case in cases), sep="\n")
        return 0
    # These saturate the machine, which would fail the time limits of others.
    alone = [case for case in cases if case.name.startswith("overload:")]
    codes = in_parallel(run_in_child, [case for case in cases if case not in alone], options.jobs)
    codes += map(run_in_child, alone)
    passed, skipped = codes.count(0), codes.count(EXIT_SKIPPED)
    failed = len(codes) - passed - skipped
    print(f"{passed} passed, {failed} failed, {skipped} skipped")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
