"""Selects tests by name, runs each in a child process, and counts the results.

Always true: a test that raises `Unsupported` is reported as skipped, never as passed.

Elsewhere: which tests exist, and their labs (`faults.accidents.run`, `faults.distance.run`).
"""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial

from .cases import CASES, Case
from .lab import Unsupported
from .objects import in_parallel

EXIT_SKIPPED = 77


def argument_parser(description: str | None, jobs: int) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("words", metavar="WORD", nargs="*", help="run only the tests whose name contains one of these")
    parser.add_argument("--list", action="store_true", help="only print the names")
    parser.add_argument("--jobs", type=int, default=jobs, help=f"tests that run at the same time (default: {jobs})")
    parser.add_argument("--child", type=int, help=argparse.SUPPRESS)
    return parser


def run_here(case: Case, open_lab: Callable[[], AbstractContextManager[object]]) -> int:
    try:
        with open_lab() as lab:
            case.test(lab, **case.arguments)
    except Unsupported as reason:
        print(reason)
        return EXIT_SKIPPED
    return 0


def run_in_child(module: str, case: Case) -> int:
    began = time.monotonic()
    line = [sys.executable, "-m", module, *sys.argv[1:], "--child", str(CASES.index(case))]
    done = subprocess.run(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode == EXIT_SKIPPED:
        print(f"skipped: {case.name}: {done.stdout}", end="", flush=True)
    else:
        print(f"{'FAIL' if done.returncode else 'ok'} {case.name} ({time.monotonic() - began:.0f} s)\n{done.stdout}", end="", flush=True)
    return done.returncode


def run_selected(module: str, cases: list[Case], parser: argparse.ArgumentParser, options: argparse.Namespace, alone: tuple[str, ...] = ()) -> int:
    """Runs `module` with `--child` for each selected test. Those whose name starts with one of `alone` run last, one at a time."""
    for word in options.words:
        if not any(word in case.name for case in cases):
            parser.error(f"no test has {word} in its name; see --list{' and --full' if 'full' in options else ''}")
    cases = [case for case in cases if any(word in case.name for word in options.words or [""])]
    if options.list:
        print(*(case.name for case in cases), sep="\n")
        return 0
    run, last = partial(run_in_child, module), [case for case in cases if case.name.startswith(alone)]
    codes = in_parallel(run, [case for case in cases if case not in last], options.jobs)
    codes += map(run, last)
    passed, skipped = codes.count(0), codes.count(EXIT_SKIPPED)
    failed = len(codes) - passed - skipped
    print(f"{passed} passed, {failed} failed, {skipped} skipped")
    return 1 if failed else 0
