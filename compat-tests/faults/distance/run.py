"""Runs minikv over distant, narrow and lossy links, and on slow disks.

  PYTHONPATH=compat-tests python3 -m faults.distance.run BINARY [WORD...]

Needs Linux, root, cc, ip, mkfs.ext4, /dev/net/tun, /dev/fuse and loop devices. Without these, the tests are reported as skipped.
Each test takes up to three minutes and 2 GB of memory. Many have time limits, so use an optimized binary.
"""

import importlib
import sys

from faults.accidents.cases import CASES
from faults.accidents.runner import argument_parser, run_here, run_selected

from .lab import open_lab

# Those with the longest tests come first.
TOPICS = ["latency", "transfers", "catch_up", "disks"]


def main() -> int:
    parser = argument_parser(__doc__, jobs=3)
    options = parser.parse_intermixed_args()
    for topic in TOPICS:
        importlib.import_module(f"faults.distance.test_{topic}")
    if options.child is not None:
        return run_here(CASES[options.child], lambda: open_lab(options.binary))
    return run_selected("faults.distance.run", CASES, parser, options)


if __name__ == "__main__":
    sys.exit(main())
