"""Ports, polling and processes for tests that start real servers."""

import json
import os
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")
# A proxy from the environment must not receive requests to the loopback address.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def poll(holds: Callable[[], T], seconds: float, interval: float = 0.3) -> T:
    """Returns the first true result, or the last one when the time is up."""
    deadline = time.monotonic() + seconds
    while not (result := holds()) and time.monotonic() < deadline:
        time.sleep(interval)
    return result


def until(what: str, holds: Callable[[], T], seconds: float = 300, interval: float = 0.3) -> T:
    result = poll(holds, seconds, interval)
    assert result, f"timed out waiting until {what}"
    return result


def responds(url: str) -> bool:
    try:
        with OPENER.open(url, timeout=5):
            return True
    except OSError:
        return False


def free_ports(count: int = 1, block: int | None = None) -> Iterator[int]:
    """Yields the first of `count` consecutive free ports.

    They are below the ephemeral range, so that no connection takes a port while its server restarts.
    Tests that run at the same time pass different numbers as `block`.
    """
    for first in range(21000 + (os.getpid() if block is None else block) % 80 * 100, 30000, count):
        try:
            for port in range(first, first + count):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        yield first


@contextmanager
def running_minio(data: Path, address: str, environment: dict[str, str], wrapper: Sequence[str] = ()) -> Iterator["subprocess.Popen[bytes]"]:
    """A MinIO without its console and update check. Its log is beside `data`."""
    line, log = [*wrapper, "minio", "server", "--quiet", "--address", address, str(data)], data.parent / f"{data.name}.log"
    variables = environment | {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
    with log.open("ab") as output, subprocess.Popen(line, env=variables, stdout=output, stderr=output) as process:
        try:
            until("MinIO is ready", lambda: process.poll() is not None or responds(f"http://{address}/minio/health/cluster"))
            assert process.poll() is None, f"MinIO has exited: {log.read_text()[-500:]}"
            yield process
        finally:
            process.kill()


class Server:
    """A server that keeps its ports and its log file, `home/NAME.log`, across restarts."""

    def __init__(self, home: Path, name: str, ports: Iterator[int], environment: dict[str, str]) -> None:
        self.home, self.name, self.environment, self.log = home, name, environment, home / f"{name}.log"
        self.s3, self.http, self.rpc = (f"127.0.0.1:{next(ports)}" for _ in range(3))
        self.process: subprocess.Popen[bytes] | None = None

    def spawn(self, binary: str, *arguments: str, wrapper: Sequence[str] = ()) -> None:
        self.binary = binary
        rpc = [] if "gateway" in arguments else ["--rpc-addr", self.rpc]
        line = [*wrapper, binary, "server", "--s3-addr", self.s3, "--http-addr", self.http, *rpc, *arguments]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(line, cwd=self.home, env=self.environment, stdout=log, stderr=log)

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def is_ready(self) -> bool:
        assert self.is_running(), f"{self.name} has exited: {self.log.read_text()[-500:]}"
        return responds(f"http://{self.http}/readyz")

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def stop(self, seconds: float = 300) -> None:
        assert self.process
        self.process.terminate()
        assert self.process.wait(seconds) == 0, f"{self.name} did not shut down cleanly: {self.log.read_text()[-500:]}"

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        line = [self.binary, *arguments, "--http-endpoint", f"http://{self.http}"]
        return subprocess.run(line, cwd=self.home, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=900)

    def command(self, *arguments: str) -> Any:
        done = self.run(*arguments, "--json")
        assert done.returncode == 0, f"minikv {' '.join(arguments)}: {done.stdout}{done.stderr}"
        return json.loads(done.stdout)
