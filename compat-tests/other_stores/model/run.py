"""Checks that "done" means identical: applies seeded random operations, interleaved with imports or replication, and compares the stores.

  PYTHONPATH=compat-tests python -m other_stores.model.run MINIKV [--seeds N] [--first N] [--only import|replication] [--minio]

The seeds run at the same time, on two stores that are killed again and again. A seed repeats its operations, but not their timing.
Requires botocore. With --minio, the other store is the minio in PATH.
"""

import argparse
import os
import sys
import tempfile
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import cycle
from pathlib import Path

from other_stores.model import imports, replication
from other_stores.model.stores import Stores

KILL_INTERVAL = 12


def kill_repeatedly(stores: Stores, is_done: threading.Event) -> None:
    for server in cycle(stores.servers):
        if is_done.wait(KILL_INTERVAL):
            return
        server.kill()
        server.start("--data-dir", server.name)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--seeds", type=int, default=12)
    parser.add_argument("--first", type=int, default=1)
    parser.add_argument("--only", choices=["import", "replication"])
    parser.add_argument("--minio", action="store_true")
    arguments = parser.parse_args()
    kinds = [arguments.only] if arguments.only else ["replication", "import"]
    tests = [(kind, seed) for seed in range(arguments.first, arguments.first + arguments.seeds) for kind in kinds]

    with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
        stores, is_done = Stores(stack, arguments.binary, Path(home), arguments.minio), threading.Event()
        status = replication.Status(stores)

        def comparisons(test: tuple[str, int]) -> int | None:
            """`None` if the seed fails."""
            kind, seed = test
            log: list[str] = []
            try:
                return imports.run(stores, seed, log) if kind == "import" else replication.run(stores, status, seed, log)
            except Exception:  # noqa: BLE001
                print("\n".join([f"FAILED  {kind}, seed {seed}", *log, traceback.format_exc()]), flush=True)
                return None

        with ThreadPoolExecutor(1) as killer, ThreadPoolExecutor(24) as pool:
            kills = killer.submit(kill_repeatedly, stores, is_done)
            try:
                results = list(pool.map(comparisons, tests))
            finally:
                is_done.set()
            kills.result()

    failed = results.count(None)
    for kind in kinds:
        count = sum(result or 0 for result, test in zip(results, tests, strict=True) if test[0] == kind)
        print(f"{kind}: {count} comparisons in {arguments.seeds} seeds")
        # A store that never reports success would pass every seed.
        failed += count < arguments.seeds // 2
    print(f"{len(results) - results.count(None)} passed, {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
