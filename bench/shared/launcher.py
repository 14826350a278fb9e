"""Runs servers with the benchmarks' credentials, and reads their cost.

Always true: a server stops when its `with` block ends.

Elsewhere: ports and processes (compat-tests/harness.py), and stores with tenants, memory limits or a false clock (compat-tests/faults/accidents/lab.py).
"""

import os
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path

import harness
from harness import Process, free_port, poll, start_dev_cluster, start_minio

RELEASE = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).parents[2] / "target")) / "release"
ACCESS, SECRET = "bench-access-key", "bench-secret-key-for-one-run"
ENVIRONMENT = {
    "MINIKV_ROOT_ACCESS_KEY": ACCESS,
    "MINIKV_ROOT_SECRET_KEY": SECRET,
    "MINIO_ROOT_USER": ACCESS,
    "MINIO_ROOT_PASSWORD": SECRET,
    # Lets MinIO use directories of the root file system as drives.
    "MINIO_CI_CD": "1",
    "MINIO_UPDATE": "off",
}
Settings = Mapping[str, str] | None


class BenchError(Exception):
    """The run cannot continue, or the store returned something wrong."""


def until(what: str, holds: Callable[[], bool], interval: float = 0.01) -> None:
    if not poll(holds, 180, interval):
        raise BenchError(f"timed out waiting until {what}")


@contextmanager
def scratch() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="minikv-bench.", dir=os.environ.get("MINIKV_BENCH_DIR")) as name:
        yield Path(name)


def cpu_seconds(*pids: int) -> float:
    stats = [Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in pids]
    return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


def memory_mib(pid: int, field: str = "VmRSS") -> float:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024


@dataclass
class Server:
    pid: int
    port: int
    http_port: int


def environment(settings: Settings) -> dict[str, str]:
    return {**os.environ, **ENVIRONMENT, **(settings or {})}


@contextmanager
def running(started: Process) -> Iterator[int]:
    """Yields the process ID. Prints the end of the log after a BenchError."""
    with started:
        try:
            yield started.pid
        except BenchError:
            print(started.failure("was in use when the benchmark failed"))
            raise


def process(line: Sequence[str], log: Path, is_ready: Callable[[], bool] = lambda: True, settings: Settings = None) -> AbstractContextManager[int]:
    return running(Process(line, log, environment(settings)).ready_when(is_ready))


@contextmanager
def minikv(binary: str, home: Path, *arguments: str, port: int = 0, wrapper: Sequence[str] = (), settings: Settings = None) -> Iterator[Server]:
    """One node. Without arguments, its data is in `home`."""
    server = harness.Server(binary, Path.cwd(), "minikv", environment(settings), port)
    server.log = home / "log"
    server.launch("--quiet", *(arguments or [f"--data-dir={home}/data"]), wrapper=wrapper)
    with running(server.running_process()) as pid:
        server.wait_until_ready(interval=0.01)
        yield Server(pid, server.port, server.port + 1)


@contextmanager
def dev_cluster(binary: str, home: Path, *arguments: str, count: int = 3, port: int = 0, settings: Settings = None) -> Iterator[list[Server]]:
    port = port or free_port(10 * count)
    with running(start_dev_cluster(binary, home, count, port, environment(settings), *arguments)):
        yield [Server(int((home / f"node-{node}/pid").read_text()), port + 10 * node, port + 10 * node + 1) for node in range(count)]


@contextmanager
def minio(binary: str, home: Path, drives: str = "data", settings: Settings = None) -> Iterator[Server]:
    port = free_port()
    with running(start_minio(home / drives, f"127.0.0.1:{port}", environment(settings) | {"HOME": str(home)}, binary=binary)) as pid:
        yield Server(pid, port, port)
