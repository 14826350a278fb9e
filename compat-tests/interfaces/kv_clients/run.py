"""Installs the Python and TypeScript clients, and tests them against real servers.

  PYTHONPATH=compat-tests python3 -m interfaces.kv_clients.run BINARY [WORD...]

The test of the examples needs what `faults.distance.run` needs. Without that, it is reported as skipped.
"""

import importlib
import sys
import tempfile
from pathlib import Path

from faults.accidents.cases import CASES, Case
from faults.accidents.runner import argument_parser, run_here, run_selected
from faults.distance.lab import open_lab

from .fixture import open_fixture
from .programs import install
from .test_examples import results_are_exact_under_faults

TOPICS = ["locks", "watches", "calls"]


def main() -> int:
    parser = argument_parser(__doc__, jobs=3)
    parser.add_argument("--first", type=int, default=1, help="the first seed for the test of the examples")
    parser.add_argument("--seeds", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=1, help="how often each seed inflicts each fault")
    options = parser.parse_intermixed_args()
    for seed in range(options.first, options.first + options.seeds):
        CASES.append(Case(results_are_exact_under_faults, f"seed-{seed}", {"seed": seed, "rounds": options.rounds}))
    for topic in TOPICS:
        importlib.import_module(f"interfaces.kv_clients.test_{topic}")
    if options.child is not None:
        return run_here(CASES[options.child], lambda: (open_lab if options.child < options.seeds else open_fixture)(options.binary))
    with tempfile.TemporaryDirectory(prefix="minikv-clients.") as project:
        install(Path(project))
        return run_selected("interfaces.kv_clients.run", CASES, parser, options)


if __name__ == "__main__":
    sys.exit(main())
