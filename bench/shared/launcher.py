"""Starts servers for the benchmarks, and reads their cost.

Always true: a server stops when its `with` block ends.

Elsewhere: stores with tenants, memory limits or a false clock (compat-tests/accidents/lab.py).
"""

import os
import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness import poll, responds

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


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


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


def spawn(line: Sequence[str], log: Path, settings: Settings) -> "subprocess.Popen[bytes]":
    with log.open("ab") as output:
        return subprocess.Popen(line, env={**os.environ, **ENVIRONMENT, **(settings or {})}, stdout=output, stderr=output)


@contextmanager
def process(line: Sequence[str], log: Path, is_ready: Callable[[], bool] = lambda: True, settings: Settings = None, kill: bool = True) -> Iterator[int]:
    """Yields the process ID. Prints the end of the log after a BenchError."""
    with spawn(line, log, settings) as started:
        try:
            until(f"{line[0]} is ready", lambda: started.poll() is not None or is_ready())
            if started.poll() is not None:
                raise BenchError(f"{line[0]} has exited")
            yield started.pid
        except BenchError:
            print(*log.read_text(errors="replace").splitlines()[-10:], sep="\n")
            raise
        finally:
            if kill:
                started.kill()
            else:
                started.terminate()


def server_line(binary: str, port: int, http_port: int) -> list[str]:
    return [binary, "server", "--quiet", f"--s3-addr=127.0.0.1:{port}", f"--http-addr=127.0.0.1:{http_port}"]


@contextmanager
def minikv(binary: str, home: Path, *arguments: str, port: int = 0, wrapper: Sequence[str] = (), settings: Settings = None) -> Iterator[Server]:
    """One node. Without arguments, its data is in `home`."""
    ports = (port, port + 1) if port else (free_port(), free_port())
    line = [*wrapper, *server_line(binary, *ports), *(arguments or [f"--data-dir={home}/data"])]
    with process(line, home / "log", lambda: responds(f"http://127.0.0.1:{ports[1]}/readyz"), settings) as pid:
        yield Server(pid, *ports)


@contextmanager
def dev_cluster(binary: str, home: Path, *arguments: str, count: int = 3, port: int = 19410, settings: Settings = None) -> Iterator[list[Server]]:
    line, log = [binary, "dev-cluster", str(count), f"--dir={home}", f"--base-port={port}", *arguments], home / "dev-cluster.log"
    # A kill would leave the nodes running.
    with process(line, log, lambda: b"nodes are serving" in log.read_bytes(), settings, kill=False):
        yield [Server(int((home / f"node-{node}/pid").read_text()), port + 10 * node, port + 10 * node + 1) for node in range(count)]


@contextmanager
def minio(binary: str, home: Path, drives: str = "data", settings: Settings = None) -> Iterator[Server]:
    port = free_port()
    line = [binary, "server", "--quiet", f"--address=127.0.0.1:{port}", str(home / drives)]
    settings = {"MINIO_BROWSER": "off", "HOME": str(home), **(settings or {})}
    with process(line, home / "log", lambda: responds(f"http://127.0.0.1:{port}/minio/health/cluster"), settings) as pid:
        yield Server(pid, port, port)
