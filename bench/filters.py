"""Measures the bytes that a PUT of a new key reads once the Bloom filters have outgrown the block cache.

The cache has 1 MiB, so two million keys stand for 128 million with the default cache. Needs about 2 KB of space per key.
"""

import argparse
import os
import random
import statistics
import subprocess
import sys
from pathlib import Path

from kv import VALUE, call, connect, ok
from shared import launcher
from shared.launcher import ENVIRONMENT, Server, memory_mib, scratch
from shared.signing import signed

FOLDERS = 1000
# The median of the rounds leaves out the first reads of the filters, and those of merges.
ROUNDS, PUTS = 50, 200


def bytes_read(pid: int) -> int:
    """Includes reads from the page cache."""
    return int(Path(f"/proc/{pid}/io").read_text().split()[1])


def bytes_per_put(server: Server, keys: int) -> float:
    connection, before = connect(server.http_port), bytes_read(server.pid)
    for _ in range(PUTS):
        ok(call(connection, "PUT", f"/kv/v1/bench/growth/f{random.randrange(FOLDERS):03}/{random.randrange(keys):010}-new", VALUE))
    connection.close()
    return (bytes_read(server.pid) - before) / PUTS


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh filters", description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--keys", type=int, default=2_000_000, help="default: 2000000")
    args = parser.parse_args()
    with scratch() as home, launcher.minikv(args.binary, home, settings={"MINIKV_STORE_BLOCK_CACHE_MIB": "1"}) as server:
        ok(call(connect(server.port), "PUT", "/bench", None, signed("s3", server.port, "PUT", "/bench")))
        fill = [sys.executable, str(Path(__file__).parent / "shared/fill.py"), f"127.0.0.1:{server.http_port}", "0", str(args.keys), str(FOLDERS)]
        subprocess.run(fill, env={**os.environ, **ENVIRONMENT}, stdout=subprocess.DEVNULL, check=True)
        median = statistics.median(bytes_per_put(server, args.keys) for _ in range(ROUNDS))
        print(f"{args.keys} keys: a PUT of a new key reads {median:.0f} bytes; the server uses {memory_mib(server.pid):.0f} MiB")


if __name__ == "__main__":
    main()
