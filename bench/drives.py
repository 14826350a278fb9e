"""Measures one node with six drives under the scheme 4+2, and MinIO with the same drives and parity in the same run.

  bench/run.sh drives [--minio BINARY] [--gib N] [SECTION...]

Run `cargo build --release -p minikv -p s3load` first. The drives are directories in MINIKV_BENCH_DIR or a temporary directory,
which needs five times N GiB, or 15 GiB for `downloads`. The sections `writes`, `ingest` and `small` mount loop devices, and therefore need root.
The section `uploads` needs boto3.
"""

import argparse
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from harness import OPENER, free_port
from shared import launcher
from shared.launcher import (
    ACCESS,
    RELEASE,
    SECRET,
    BenchError,
    cpu_seconds,
    memory_mib,
    scratch,
    until,
)
from shared.signing import BASIC
from shared.soak_load import MIB, Connection

DRIVES = 6
BUCKET = "bench"
BINARY = str(RELEASE / "minikv")
SETTINGS = {"MINIKV_STORE_RELEASE_AFTER_SECONDS": "5"}
Report = dict[str, Any]


@dataclass
class Options:
    home: Path
    mib: int
    minio: str | None


class Server(launcher.Server):
    def metric(self, name: str) -> float:
        """The sum of all series whose text starts with `name`."""
        with OPENER.open(urllib.request.Request(f"http://127.0.0.1:{self.http_port}/metrics", headers=BASIC), timeout=30) as response:
            return sum(float(line.split()[-1]) for line in response.read().decode().splitlines() if line.startswith(name))

    def command(self, *arguments: str) -> Report:
        line = [BINARY, *arguments, "--json", f"--http-endpoint=http://127.0.0.1:{self.http_port}"]
        done = subprocess.run(line, env=os.environ | launcher.ENVIRONMENT, capture_output=True, text=True, check=False)
        if not done.stdout:
            raise BenchError(f"minikv {' '.join(arguments)}: {done.stderr}")
        report: Report = json.loads(done.stdout)
        return report

    def status(self) -> Report:
        return self.command("erasure", "status")

    def load(self, arguments: str) -> Report:
        line = [str(RELEASE / "s3load"), "--endpoint", f"http://127.0.0.1:{self.port}", "--pids", str(self.pid), "--access", ACCESS]
        line += ["--secret", SECRET, "--bucket", BUCKET, "--create-bucket", "--seed", "1", *arguments.split()]
        done = subprocess.run(line, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise BenchError(f"s3load {arguments}: {done.stdout}{done.stderr}")
        report: Report = json.loads(done.stdout.splitlines()[-1])
        return report

    def fill(self, size_mib: int, total_mib: int) -> int:
        """Returns the number of objects."""
        count = max(1, total_mib // size_mib)
        self.load(f"--op put --size {size_mib}MiB --concurrency 8 --count {count} --prefix {size_mib}/")
        return count

    def wait_until_idle(self, seconds: float = 2) -> None:
        def is_idle() -> bool:
            before = cpu_seconds(self.pid)
            time.sleep(seconds)
            return cpu_seconds(self.pid) - before < seconds / 20

        until("the server is idle", is_idle)


@contextmanager
def minikv(home: Path, drives: int = DRIVES, data_dir: Path | None = None, is_mirrored: bool = False) -> Iterator[Server]:
    paths = f"{home}/d{{1...{drives}}}"
    arguments = [paths] if is_mirrored else [f"--data-dir={data_dir or home / 'data'}", *([f"--drives={paths}"] if drives else [])]
    os.sync()
    with launcher.minikv(BINARY, home, *arguments, settings=SETTINGS) as server:
        yield Server(**vars(server))


@contextmanager
def minio(binary: str, home: Path) -> Iterator[Server]:
    os.sync()
    with launcher.minio(binary, home, f"d{{1...{DRIVES}}}", {"MINIO_STORAGE_CLASS_STANDARD": "EC:2"}) as server:
        yield Server(**vars(server))


@contextmanager
def directory(options: Options) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=options.home) as name:
        yield Path(name)


@contextmanager
def loop_device(mounted: Path, mib: int, bytes_per_inode: int = MIB) -> Iterator[Path]:
    """Mounts a new ext4 file system, and yields the file with its device's statistics."""
    image = mounted.with_suffix(".image")
    mounted.mkdir()
    # Otherwise the kernel initializes the file system during the measurement.
    mkfs = ["mkfs.ext4", "-q", "-m0", "-T", "largefile", "-i", str(bytes_per_inode), "-E", "lazy_itable_init=0,lazy_journal_init=0", str(image), f"{mib}M"]
    subprocess.run(mkfs, stdout=subprocess.DEVNULL, check=True)
    subprocess.run(["mount", "-o", "loop", str(image), str(mounted)], check=True)
    try:
        device = mounted.stat().st_dev
        yield Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    finally:
        subprocess.run(["umount", str(mounted)], check=True)


def bytes_in(home: Path, pattern: str) -> int:
    total = 0
    for path in home.glob(pattern):
        try:
            total += path.stat().st_blocks * 512 if path.is_file() else 0
        except FileNotFoundError:
            continue
    return total


def settled_bytes(home: Path, pattern: str, seconds: int) -> int:
    """The size of these files once it has not changed for `seconds`."""
    size, since = -1, time.monotonic()
    while time.monotonic() - since < seconds:
        if (now := bytes_in(home, pattern)) != size:
            size, since = now, time.monotonic()
        time.sleep(1)
    return size


def space(options: Options) -> None:
    """Bytes on disk per byte stored, for objects of 1 to 64 MiB."""
    with directory(options) as home, minikv(home) as server:
        sizes = {f"{size}/{index:010}": size * MIB for size in (1, 4, 16, 64) for index in range(server.fill(size, options.mib // 4))}
        server.command("drive", "flush")
        stored = sum(sizes.values())
        packed = settled_bytes(home, "d[0-9]/**/*", 20)
        print(f"packed: {packed / stored:.3f} on the drives per byte stored")
        segments = len(list(home.glob("data/log/blob-*")))
        print(f"  {segments} segments for large objects remain in the data directory, including the current one and its spare")
        connection = Connection(server.port)
        for key in random.Random(1).sample(sorted(sizes), len(sizes) // 2):
            connection.call("DELETE", f"/{BUCKET}/{key}", expected=(204,))
            stored -= sizes[key]
        until("deleted objects are released", lambda: bytes_in(home, "d[0-9]/**/*") < packed, 1)
        print(f"after deleting a random half: {settled_bytes(home, 'd[0-9]/**/*', 45) / stored:.3f}")


def read_cost(server: Server, size: int, count: int) -> float:
    load = f"--op get --size {size}MiB --concurrency 8 --objects {count} --no-preload --prefix {size}/ --verify --warmup 2 --duration 3"
    return float(statistics.median(server.load(load)["server_cpu_s_per_gb"] for _ in range(3)))


def remove_two_drives(name: str, server: Server, home: Path) -> None:
    for drive in ("d1", "d2"):
        (home / drive).rename(home / f"gone-{drive}")
        shutil.rmtree(home / f"gone-{drive}")
        # A file in its place stops MinIO from formatting and healing the drive.
        (home / drive).touch()
    if name == "minikv":
        # This makes the server check its drives, and close the deleted files.
        server.status()


def evict_from_page_cache(home: Path) -> None:
    for path in home.glob("d[0-9]/[!.]*/**/*"):
        descriptor = os.open(path, os.O_RDONLY)
        os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        os.close(descriptor)


def downloads(options: Options) -> None:
    """MB/s, and in parentheses the server's CPU-s/GB. The servers take turns, and each figure is the median of nine runs."""
    runs = 9
    large = "--size 256MiB --concurrency 1 --objects 1 --count 1 --prefix large"
    medium = "--size 16MiB --concurrency 8 --objects 16 --count 32 --prefix 16/"
    unread = {drives: [f"{large}-{drives}-{number}/" for number in range(runs)] for drives in (DRIVES, DRIVES - 2)}

    def run(server: Server, home: Path, load: str, is_evicted: bool) -> Report:
        if is_evicted:
            evict_from_page_cache(home)
        return server.load(f"--op get --no-preload {load}")

    def cell(reports: tuple[Report, ...]) -> str:
        rate, cost = (statistics.median(each[field] for each in reports) for field in ("mb_per_s", "server_cpu_s_per_gb"))
        return f"{rate:,.0f} ({cost:.2f})"

    with ExitStack() as stack:
        stores: dict[str, tuple[Server, Path]] = {}
        for name in ["minikv", *(["MinIO"] if options.minio else [])]:
            home = stack.enter_context(directory(options))
            server = stack.enter_context(minikv(home) if name == "minikv" else minio(options.minio or "", home))
            for load in [*unread[DRIVES], *unread[DRIVES - 2]]:
                server.load(f"--op put {load}")
            server.fill(16, 256)
            stores[name] = server, home
        os.sync()
        print(f"| Download | Drives | {' | '.join(stores)} |\n{'|---' * (len(stores) + 2)}|")
        for drives, objects in unread.items():
            if drives < DRIVES:
                for name, store in stores.items():
                    remove_two_drives(name, *store)
            for title, loads, is_evicted in [
                ("256 MiB, one client, first download", objects, True),
                ("256 MiB, one client, second download, from disk", objects, True),
                ("256 MiB, one client, cached", objects[-1:] * runs, False),
                ("16 MiB, eight clients, cached", [medium] * runs, False),
            ]:
                rounds = [[run(*store, load, is_evicted) for store in stores.values()] for load in loads]
                print(f"| {title} | {drives} | {' | '.join(map(cell, zip(*rounds, strict=True)))} |", flush=True)
        if not stores["minikv"][0].metric("minikv_erasure_degraded_reads_total"):
            raise BenchError("no read was degraded")


def cpu(options: Options) -> None:
    """Server CPU seconds per GB."""

    def row(name: str, server: Server, home: Path, size: int) -> None:
        before = cpu_seconds(server.pid)
        count = server.fill(size, options.mib)
        if name == "minikv":
            server.command("drive", "flush")
        server.wait_until_idle()
        write = (cpu_seconds(server.pid) - before) / (count * size * MIB / 1e9)
        cells = [f"{write:.2f}", f"{read_cost(server, size, count):.2f}", ""]
        if name == "minikv":
            before = server.metric("minikv_drive_read_bytes_total")
            server.load(f"--op get --size {size}MiB --range 4096 --objects {count} --no-preload --prefix {size}/ --count 2000")
            cells.append(f"{(server.metric('minikv_drive_read_bytes_total') - before) / 2000 / 1024:.0f}")
        if (home / "d1").exists():
            remove_two_drives(name, server, home)
            cells[2] = f"{read_cost(server, size, count):.2f}"
            if name == "minikv" and not server.metric("minikv_erasure_degraded_reads_total"):
                raise BenchError("no read was degraded")
        print(f"| {size} MiB | {name} | {' | '.join(cells)} |", flush=True)

    print("| Objects | Server | PUT, with packing | GET | GET, two drives gone | KiB read for a 4 KiB range |\n|---|---|---|---|---|---|")
    for size in (1, 16):
        with directory(options) as home, minikv(home, drives=0) as server:
            row("minikv without drives", server, home, size)
        with directory(options) as home, minikv(home) as server:
            row("minikv", server, home, size)
        if options.minio:
            with directory(options) as home, minio(options.minio, home) as server:
                row("MinIO", server, home, size)


def upload_with_retries(server: Server, mib: int) -> str:
    """Uploads objects of 4 MiB from four clients. A request that fails ten times in a row ends the run."""
    body = random.Random(1).randbytes(4 * MIB)
    Connection(server.port).call("PUT", f"/{BUCKET}")

    def upload(index: int) -> int:
        connection = Connection(server.port)
        for attempt in range(10):
            status, text, _ = connection.once("PUT", f"/{BUCKET}/{index}", body=body)
            if status == 200:
                return attempt
            if status not in (0, 503):
                break
            time.sleep(min(20, 0.1 * 2**attempt))
        raise BenchError(f"PUT {index}: status {status}: {text[:300]!r}")

    began = time.monotonic()
    with ThreadPoolExecutor(4) as clients:
        retries = list(clients.map(upload, range(mib // 4)))
    return f"{mib * MIB / 1e6 / (time.monotonic() - began):.0f} MB/s, {sum(retries)} retries in {len(retries)} uploads, at most {max(retries)} for one"


def ingest(options: Options) -> None:
    """Uploads three times the capacity of the data directory, in objects that pass through it."""
    with directory(options) as home, loop_device(home / "small", options.mib), minikv(home, data_dir=home / "small/data") as server:
        print(f"minikv: {upload_with_retries(server, 3 * options.mib)}", flush=True)
    if options.minio:
        with directory(options) as home, minio(options.minio, home) as server:
            print(f"MinIO: {upload_with_retries(server, 3 * options.mib)}")


def small(options: Options) -> None:
    """Fills six loop devices of N GiB in total, which also hold the data directory, with objects of 48 KiB."""
    with directory(options) as home, ExitStack() as stack:
        for number in range(1, DRIVES + 1):
            stack.enter_context(loop_device(home / f"d{number}", options.mib // DRIVES, bytes_per_inode=64 << 10))
        raw = sum(shutil.disk_usage(home / f"d{number}").free for number in range(1, DRIVES + 1))
        server, body = stack.enter_context(minikv(home, is_mirrored=True)), random.Random(1).randbytes(48 << 10)
        Connection(server.port).call("PUT", f"/{BUCKET}")

        def upload_until_full(client: int) -> int:
            connection, stored, stored_at = Connection(server.port), 0, time.monotonic()
            while time.monotonic() < stored_at + 60:
                if connection.once("PUT", f"/{BUCKET}/{client}/{stored}", body=body)[0] == 200:
                    stored, stored_at = stored + 1, time.monotonic()
                else:
                    time.sleep(0.5)
            return stored

        began = time.monotonic()
        with ThreadPoolExecutor(8) as clients:
            stored = sum(clients.map(upload_until_full, range(8))) * len(body)
        print(f"full at {stored / MIB:.0f} MiB after {time.monotonic() - began - 60:.0f} s: {stored / (raw / 1.5):.0%} of the raw capacity divided by 1.5")


def device_totals(devices: list[Path]) -> tuple[int, int]:
    """Bytes written, and flushes."""
    os.sync()
    rows = [[int(field) for field in device.read_text().split()] for device in devices]
    return sum(row[6] * 512 for row in rows), sum(row[15] for row in rows)


def writes(options: Options) -> None:
    """Four clients upload to six loop devices, which also hold minikv's data directory. Includes background work."""
    print("| Uploads | Server | Bytes written per byte | Flushes per 8 MiB | CPU-s/GB | MB/s |\n|---|---|---|---|---|---|")
    count = options.mib // 256
    for title, operation in ("Parts of 8 MiB", "multipart"), ("PUTs of 256 MiB", "put"):
        for name in ["minikv", *(["MinIO"] if options.minio else [])]:
            with directory(options) as home, ExitStack() as stack:
                devices = [stack.enter_context(loop_device(home / f"d{number}", options.mib // 3 + 4096)) for number in range(1, DRIVES + 1)]
                server = stack.enter_context(minikv(home, is_mirrored=True) if name == "minikv" else minio(options.minio or "", home))
                server.load("--op put --size 1KiB --count 1")
                server.wait_until_idle()
                (bytes_before, flushes_before), cpu_before, began = device_totals(devices), cpu_seconds(server.pid), time.monotonic()
                server.load(f"--op {operation} --size 256MiB --concurrency 4 --count {count} --prefix large/ --timeout 600")
                if name == "minikv" and server.status()["loose_bytes"]:
                    server.command("drive", "flush")
                seconds, uploaded = time.monotonic() - began, count * 256 * MIB
                server.wait_until_idle()
                written, flushes = device_totals(devices)
                cells = [f"{(written - bytes_before) / uploaded:.2f}", f"{(flushes - flushes_before) / (32 * count):.1f}"]
                cells += [f"{(cpu_seconds(server.pid) - cpu_before) / uploaded * 1e9:.2f}", f"{uploaded / 1e6 / seconds:.0f}"]
                print(f"| {title} | {name} | {' | '.join(cells)} |", flush=True)


def boto3_uploads(server: Server, file: Path, method: str, clients: int, count: int) -> tuple[float, float]:
    """Uploads the file `count` times from client processes, and deletes the objects. Returns the CPU-s/GB and the MB/s."""
    keys, before = [f"object-{number}" for number in range(count)], cpu_seconds(server.pid)
    line = [sys.executable, "-m", "shared.boto3_upload", str(server.port), BUCKET, str(file), method]
    start = partial(subprocess.Popen, cwd=Path(__file__).parent, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    processes = [start([*line, *keys[client::clients]]) for client in range(clients)]
    for process in processes:
        if not (process.stdout and process.stdout.readline()):
            raise BenchError("boto3 did not start")
    with ThreadPoolExecutor(clients) as threads:
        moments = [float(moment) for output, _ in threads.map(subprocess.Popen.communicate, processes) for moment in output.split()]
    if any(process.returncode for process in processes):
        raise BenchError("an upload failed")
    server.wait_until_idle(0.5)
    cost, gb = cpu_seconds(server.pid) - before, count * file.stat().st_size / 1e9
    for key in keys:
        Connection(server.port).call("DELETE", f"/{BUCKET}/{key}", expected=(204,))
    server.wait_until_idle(0.5)
    return cost / gb, 1000 * gb / (max(moments) - min(moments))


def uploads(options: Options) -> None:
    """CPU-s/GB with boto3's defaults, which sign the payload, and in parentheses MB/s. The servers take turns with 1 GiB each."""
    with ExitStack() as stack:
        servers = {"minikv": stack.enter_context(minikv(stack.enter_context(directory(options)), is_mirrored=True))}
        if options.minio:
            servers["MinIO"] = stack.enter_context(minio(options.minio, stack.enter_context(directory(options))))
        file = stack.enter_context(directory(options)) / "object"
        file.write_bytes(random.Random(1).randbytes(64 * MIB) * 4)
        for server in servers.values():
            Connection(server.port).call("PUT", f"/{BUCKET}")
            boto3_uploads(server, file, "upload_file", clients=1, count=1)
        columns = ["Upload", "Clients", *servers, *(["Ratio"] if options.minio else [])]
        print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
        parts, put = ("Parts of 8 MiB", "upload_file"), ("PUT of 256 MiB", "put_object")
        for (title, method), clients in [(parts, 1), (parts, 4), (put, 1), (put, 2), (put, 4)]:
            turns = [[boto3_uploads(server, file, method, clients, count=4) for server in servers.values()] for _ in range(options.mib // 1024)]
            medians = [[statistics.median(figures) for figures in zip(*runs, strict=True)] for runs in zip(*turns, strict=True)]
            cells = [f"{cost:.2f} ({rate:.0f})" for cost, rate in medians] + [f"{medians[0][0] / cost:.2f}" for cost, _ in medians[1:]]
            print(f"| {title} | {clients} | {' | '.join(cells)} |", flush=True)


def crowd(options: Options) -> None:
    """Memory with 500 concurrent uploads of 8 MiB."""
    with directory(options) as home, minikv(home) as server:
        server.fill(8, 8)
        server.wait_until_idle()
        idle_mib = memory_mib(server.pid)
        server.load("--op put --size 8MiB --concurrency 500 --count 500 --timeout 600")
        peak_mib = memory_mib(server.pid, "VmHWM")
        fallbacks = server.metric("minikv_erasure_direct_fallbacks_total")
        print(f"peak {peak_mib - idle_mib:.0f} MiB above idle; {fallbacks:.0f} uploads went to the data directory")


def network(options: Options) -> None:
    """Bytes between three nodes with three drives each, per byte uploaded in parts of 8 MiB."""
    base = free_port(30)

    def bytes_between_nodes() -> int:
        ports = " or ".join(f"{end} = :{base + 10 * node + 2}" for node in range(3) for end in ("sport", "dport"))
        sockets = subprocess.run(["ss", "-tinH", ports], capture_output=True, text=True, check=True).stdout
        return sum(int(field.split(":")[1]) for field in sockets.split() if field.startswith("bytes_received:"))

    with directory(options) as home, launcher.dev_cluster(BINARY, home, "--drives=3", port=base, settings=SETTINGS) as nodes:
        server = Server(**vars(nodes[0]))
        until("all drives are online", lambda: server.status()["scheme"] == "6+3")
        server.fill(1, 1)
        before, count = bytes_between_nodes(), options.mib // 256
        server.load(f"--op multipart --size 256MiB --concurrency 4 --count {count} --timeout 600")
        server.command("drive", "flush")
        print(f"{(bytes_between_nodes() - before) / (count * 256 * MIB):.2f} bytes between nodes per byte")


def rebuild(options: Options) -> None:
    """Replaces a wiped drive while clients send 200 small requests per second."""
    mixed = "--op mixed --size 4KiB --concurrency 8 --rate 200 --objects 100 --prefix small/ --duration 2"
    with directory(options) as home, minikv(home) as server, ThreadPoolExecutor(1) as background:
        server.fill(16, 2 * options.mib)
        server.command("drive", "flush")
        server.wait_until_idle()
        os.sync()
        quiet = [server.load(mixed)["p99_ms"] for _ in range(5)]
        drive = next(drive for drive in server.status()["drives"] if drive["path"].endswith("d1"))
        for path in (home / "d1").iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
        evict_from_page_cache(home)

        def replace() -> float:
            began = time.monotonic()
            server.command("drive", "replace", str(drive["id"]), drive["path"])
            until("the drive is rebuilt", lambda: server.status()["degraded_bytes"] == 0, 0.5)
            return time.monotonic() - began

        rebuilding, busy = background.submit(replace), []
        while not rebuilding.done():
            busy.append(server.load(mixed)["p99_ms"])
        rate = drive["fragment_bytes"] / 1e6 / rebuilding.result()
        print(f"rebuilt {drive['fragment_bytes'] / MIB:.0f} MiB at {rate:.0f} MB/s, reading {4 * rate:.0f} MB/s from the other drives")
        print(f"client p99 (median of 2 s intervals): {statistics.median(quiet):.1f} ms before, {statistics.median(busy):.1f} ms during the rebuild")


def idle(options: Options) -> None:
    """Memory per drive, and what a start and an idle minute read and write."""
    with directory(options) as home, minikv(home, drives=0) as server:
        time.sleep(10)
        without = memory_mib(server.pid)
    with directory(options) as home, minikv(home, drives=48) as server:
        time.sleep(10)
        print(f"memory per drive: {(memory_mib(server.pid) - without) / 48:.2f} MiB")
    with directory(options) as home:
        with minikv(home) as server:
            server.fill(4, options.mib)
            server.command("drive", "flush")
            settled_bytes(home, "d[0-9]/**/*", 10)
        began = time.monotonic()
        with minikv(home) as server:
            print(f"start after kill -9: {time.monotonic() - began:.2f} s")
            time.sleep(15)
            print(f"bytes of fragments read by the start: {server.metric('minikv_drive_read_bytes_total'):.0f}")
            trace = home / "trace"
            subprocess.run(["timeout", "60", "strace", "-fqy", "-e", "trace=%file,%desc", "-o", str(trace), "-p", str(server.pid)], check=False)
            calls = trace.read_text().splitlines()
            on_drives = [call for call in calls if any(f"{home}/d{number}" in call for number in range(1, DRIVES + 1))]
            print(f"system calls on drives in an idle minute: {len(on_drives)} of {len(calls)}", *on_drives[:3], sep="\n")


SECTIONS: dict[str, Callable[[Options], None]] = {
    section.__name__: section for section in (space, cpu, writes, uploads, downloads, crowd, network, ingest, small, rebuild, idle)
}


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh drives", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sections", nargs="*", metavar="SECTION", help=f"{', '.join(SECTIONS)} (default: all)")
    parser.add_argument("--minio", metavar="BINARY", help="MinIO's server, to compare with")
    parser.add_argument("--gib", type=int, default=2, metavar="N", help="data per measurement (default: 2)")
    args = parser.parse_args()
    if unknown := [name for name in args.sections if name not in SECTIONS]:
        parser.error(f"unknown section {unknown[0]}")
    with scratch() as home:
        for name in args.sections or SECTIONS:
            print(f"\n== {name}: {SECTIONS[name].__doc__}", flush=True)
            SECTIONS[name](Options(home, args.gib * 1024, args.minio))


if __name__ == "__main__":
    main()
