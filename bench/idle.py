"""Measures the reads and writes on each drive of an idle node over a day, while its metrics and status are read.

  bench/run.sh idle BINARY

The data directory is separate, and the intervals have their defaults. Needs faketime and a dynamically linked binary.
The server's timeouts shrink with its day, so use a lower `--speed` on a busy machine.
"""

import argparse
import os

from faults.accidents.idle import MONITORED, SPIN_DOWN_SECONDS, watch_idle_drives
from faults.accidents.lab import Lab, isolate
from faults.accidents.node import HOUR


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--drives", type=int, default=6)
    parser.add_argument("--hours", type=float, default=24)
    parser.add_argument("--speed", type=int, default=100, help="how much faster the server's clocks run")
    parser.add_argument("--urls", nargs="*", default=MONITORED, help="what to request every five minutes")
    options = parser.parse_args()
    isolate()
    with Lab(options.binary) as lab:
        drives = watch_idle_drives(lab, options.drives, options.hours, options.speed, options.urls)
    print("| Drive | Reads | Writes | Spinning | Woken at hour |\n|---|---|---|---|---|")
    for number, wakes in enumerate(drives, 1):
        reads, writes = sum(wake.reads for wake in wakes), sum(wake.writes for wake in wakes)
        spinning = sum(wake.last - wake.first + SPIN_DOWN_SECONDS for wake in wakes) / HOUR / options.hours
        print(f"| {number} | {reads} | {writes} | {min(spinning, 1):.0%} | {', '.join(f'{wake.first / HOUR:.1f}' for wake in wakes)} |")


if __name__ == "__main__":
    main()
