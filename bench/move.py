"""Measures a move from MinIO: the time without service, the sweep against a plain import, and a GET through the command.

  bench/run.sh move target/release/minikv [--versions 10000] [--kib 4]

Half of the versions are in a versioned bucket, two for each key. All disks are in $TMPDIR. Requires boto3, and minio and mc in PATH.
"""

import argparse
import http.client
import os
import resource
import shutil
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from statistics import median
from urllib.parse import urlsplit

from harness import until
from other_stores.moving.application import Unavailable, ask
from other_stores.moving.lab import DELETING, KEY, SECRET, Lab, client, started

# The keys in each folder.
FOLDER = 500


def cpu_seconds(lab: Lab) -> list[float]:
    """Those of MinIO, minikv, and the commands."""
    processes = [lab.minio, lab.server.running_process(), *filter(None, [lab.mover])]
    fields = [Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split() for process in processes]
    minio, minikv, *mover = ((int(it[11]) + int(it[12])) / os.sysconf("SC_CLK_TCK") for it in fields)
    return [minio, minikv, sum(mover) + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])]


def peak_mib(lab: Lab) -> int:
    assert lab.mover
    return int(Path(f"/proc/{lab.mover.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) >> 10


def cost(lab: Lab, run: Callable[[], object]) -> tuple[float, str]:
    before, took = cpu_seconds(lab), seconds(run)
    minio, minikv, command = (now - then for then, now in zip(before, cpu_seconds(lab), strict=True))
    return took, f"{took:.1f} s (CPU: MinIO {minio:.1f} s, minikv {minikv:.1f} s, the command {command:.1f} s)"


def seconds(run: Callable[[], object]) -> float:
    began = time.monotonic()
    run()
    return time.monotonic() - began


def fill(lab: Lab, versions: int, size: int) -> None:
    """Uploads one folder of each bucket with anonymous requests, and copies its files. MinIO or boto3 would take most of the time."""
    data, threads = os.urandom(size), 8
    for bucket in ["plain", "versioned"]:
        lab.old.create_bucket(Bucket=bucket)
        lab.mc("anonymous", "set", "upload", f"old/{bucket}")
    lab.old.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})

    def put(first: int) -> None:
        with closing(http.client.HTTPConnection(lab.source)) as link:
            for number in range(first, 4 * FOLDER, threads):
                bucket, index = ("versioned", number // 4) if number % 2 else ("plain", number // 2)
                link.request("PUT", f"/{bucket}/{index // FOLDER}/{index % FOLDER}", data)
                response = link.getresponse()
                assert (response.read(), response.status) == (b"", 200)

    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(put, range(threads)))
    for bucket in ["plain", "versioned"]:
        lab.old.delete_bucket_policy(Bucket=bucket)
        for first in lab.home.glob(f"d?/{bucket}/0"):
            for number in range(len(os.listdir(first.parent)), versions // FOLDER // (2 if bucket == "plain" else 4)):
                subprocess.run(["cp", "-r", first, first.with_name(str(number))], check=True)
    os.sync()


def empty_minikv(lab: Lab) -> None:
    if lab.mover:
        lab.mover.kill()
        lab.mover = None
    lab.server.kill()
    for folder in lab.home.glob("d?/.minikv"):
        shutil.rmtree(folder)
    lab.start_minikv()


def get_times(addresses: list[str]) -> list[float]:
    """The median of 2,000 alternating GETs for each address, each on one connection."""
    times: list[list[float]] = [[] for _ in addresses]
    urls = [urlsplit(client(f"http://{address}", KEY, SECRET).generate_presigned_url("get_object", {"Bucket": "versioned", "Key": "0/0"})) for address in addresses]

    def get(link: http.client.HTTPConnection, path: str) -> None:
        link.request("GET", path)
        response = link.getresponse()
        assert response.read() and response.status == 200

    for _ in range(10):
        for url, found in zip(urls, times, strict=True):
            with closing(http.client.HTTPConnection(url.netloc)) as link:
                found += [seconds(partial(get, link, f"{url.path}?{url.query}")) for _ in range(200)]
    return [median(found) for found in times]


def switch(lab: Lab, *flags: str) -> None:
    def is_served() -> bool:
        try:
            return ask(lab.front.get_object, Bucket="versioned", Key="0/0")[0] == 200
        except Unavailable:
            return False

    lab.minio.kill()
    lab.start_minio()
    lab.launch_move(*flags)
    until("a GET succeeds", is_served, 60, 0.02)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--versions", type=int, default=10_000, help=f"a multiple of {4 * FOLDER}")
    parser.add_argument("--kib", type=int, default=4)
    arguments = parser.parse_args()
    with started(arguments.binary) as lab:
        fill(lab, arguments.versions, arguments.kib << 10)
        empty_minikv(lab)
        plain, text = cost(lab, lambda: subprocess.run(lab.import_line("--preserve"), env=lab.server.environment, capture_output=True, check=True))
        print(f"Plain import: {text}", flush=True)

        # A quota stops the sweep, so that the bucket is still being moved during the GETs.
        empty_minikv(lab)
        lab.new.create_bucket(Bucket="versioned")
        lab.server.command("quota", "set", "--bucket", "versioned", "--bytes", str(3 * arguments.kib << 10))
        lab.start_move("--bucket", "versioned", "--exclude", "versioned/0/1", *(f"--exclude=versioned/{digit}" for digit in range(1, 10)))
        until("the sweep has given up", lambda: "still being served" in lab.output(), 3600)
        lab.server.command("quota", "unset", "--bucket", "versioned")
        through, direct = get_times([lab.address, lab.server.s3])
        print(f"GET of a moved object: {through * 1e6:.0f} µs, and {direct * 1e6:.0f} µs from minikv ({through / direct:.2f} times)", flush=True)

        for flags in [[], DELETING]:
            empty_minikv(lab)
            check = seconds(partial(subprocess.run, lab.import_line("--move", "--listen", lab.address, "--dry-run", *flags), env=lab.server.environment, capture_output=True, check=True))
            outage = seconds(partial(switch, lab, *flags))
            until("the check has passed", lambda: '"type":"check"' in lab.output(), 3600, 0.02)
            sweep, text = cost(lab, lambda: lab.finished(36_000))
            print(f"Move {' '.join(flags[:1])}: the dry run takes {check:.1f} s; {outage:.1f} s without service; the command's memory peaks at {peak_mib(lab)} MiB")
            print(f"  The sweep takes {text}, at {plain / sweep:.0%} of the import's rate", flush=True)


if __name__ == "__main__":
    main()
