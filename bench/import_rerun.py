"""Compares an import from MinIO that has nothing to copy with one `mc ls --versions`, and fails above 1.3 times as long.

  bench/run.sh import_rerun target/release/minikv

Prints the medians of five alternating runs. CPU time includes both servers. Requires boto3, and minio and mc in PATH.
"""

import argparse
import os
import sys
import time
from collections.abc import Callable
from functools import partial
from statistics import median

from listings import cpu_ms
from other_stores.migration.object_history import SECRET, Migration, started
from other_stores.migration.source_changes import Bucket


def measure(m: Migration, run: Callable[[], object]) -> tuple[float, float]:
    def cpu_seconds() -> float:
        assert m.server.process
        return cpu_ms([m.minio.pid, m.server.process.pid]) / 1000 + os.times().children_user + os.times().children_system

    began, used = time.monotonic(), cpu_seconds()
    run()
    return time.monotonic() - began, cpu_seconds() - used


def compare(m: Migration, title: str, bucket: str, *options: str) -> float:
    commands: list[Callable[[], object]] = [partial(m.run_import, "--bucket", bucket, *options), partial(m.mc, f"ls --recursive --versions old/{bucket}")]
    commands[0]()
    runs = [[measure(m, command) for command in commands] for _ in range(5)]
    (ours, our_cpu), (theirs, their_cpu) = (map(median, zip(*results, strict=True)) for results in zip(*runs, strict=True))
    print(f"| {title} | {ours:.2f} | {theirs:.2f} | {ours / theirs:.2f} | {our_cpu / their_cpu:.2f} |", flush=True)
    return float(ours / theirs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--objects", type=int, default=10_000)
    arguments, ratios = parser.parse_args(), []
    with started(arguments.binary) as m:
        print("| Bucket | Import (s) | `mc ls` (s) | Ratio | Ratio of CPU time |\n|---|---|---|---|---|")
        for name in ["plain", "versioned"]:
            Bucket(m, name, name == "versioned").fill(arguments.objects)
            ratios.append(compare(m, name.capitalize(), name))
        m.mc("ilm rule add --expire-days 90 old/versioned")
        ratios.append(compare(m, "Versioned, with a lifecycle rule", "versioned"))
        m.mc(f"admin accesskey create old --access-key service --secret-key {SECRET}")
        ratios.append(compare(m, "Plain, with a service account", "plain", "--from-access-key", "service", "--from-secret-key", SECRET))
    sys.exit(max(ratios) > 1.3)


if __name__ == "__main__":
    main()
