"""Chooses ports, starts servers and waits for them, for all tests and benchmarks.

Always true:
* programs that run at the same time get different ports;
* a server that exits or stays unready fails the test with the end of its log;
* no server outlives the program that started it, even if that program is killed.

Elsewhere: the interface for shell scripts (harness.sh).
"""

import json
import os
import random
import signal
import socket
import ssl
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

HOST = "127.0.0.1"
# Above Linux's ephemeral range, so that no connection takes a port while its server restarts. The Rust tests use lower ports.
PORT_BLOCKS = range(61000, 65000, 100)
# Ends its process group when its input closes. SIGTERM comes first, because dev-cluster needs it to stop its nodes.
WATCHDOG = "trap '' HUP TERM; read _; kill -TERM 0; kill -CONT 0; sleep 5; kill -KILL 0"
# A server may create its certificate as it starts.
ANY_CERTIFICATE = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
ANY_CERTIFICATE.check_hostname, ANY_CERTIFICATE.verify_mode = False, ssl.CERT_NONE
# A proxy from the environment must not receive requests to the loopback address.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=ANY_CERTIFICATE))


def poll[T](holds: Callable[[], T], seconds: float, interval: float = 0.3) -> T:
    """Returns the first true result, or the last one when the time is up."""
    deadline = time.monotonic() + seconds
    while not (result := holds()) and time.monotonic() < deadline:
        time.sleep(interval)
    return result


def until[T](what: str, holds: Callable[[], T], seconds: float = 300, interval: float = 0.3) -> T:
    result = poll(holds, seconds, interval)
    assert result, f"timed out waiting until {what}"
    return result


def responds(url: str) -> bool:
    try:
        with OPENER.open(url, timeout=5):
            return True
    except OSError:
        return False


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def reserve_block() -> range:
    """Reserves TCP ports until this program exits. The lock is the UDP port with the block's first number."""
    for first in random.SystemRandom().sample(PORT_BLOCKS, len(PORT_BLOCKS)):
        with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as lock:
            lock.bind((HOST, first))
            block = range(first, first + PORT_BLOCKS.step)
            for port in block:
                socket.create_server((HOST, port)).close()
            lock.detach()
            return block
    raise OSError(f"no block of ports from {PORT_BLOCKS.start} to {PORT_BLOCKS.stop} is free; run fewer tests at a time")


_unused_ports, _ports_lock = range(0), threading.Lock()


def free_port(count: int = 1) -> int:
    """The first of `count` consecutive ports that no other caller gets."""
    global _unused_ports
    assert count <= PORT_BLOCKS.step, f"{count} ports do not fit in a block"
    with _ports_lock:
        ports = _unused_ports if len(_unused_ports) >= count else reserve_block()
        _unused_ports = ports[count:]
        return ports[0]


class Process(subprocess.Popen[bytes]):
    """A program and its children, which append to `log`. The end of a `with` block kills them, after SIGTERM and `grace` seconds if set."""

    def __init__(self, line: Sequence[str], log: Path, environment: Mapping[str, str], cwd: Path | None = None, grace: float = 0) -> None:
        self.line, self.log, self.grace = line, log, grace
        environment = {"MINIKV_TEST_ANY_FILE_SYSTEM": "1", **environment}
        reader, self.lifeline = os.pipe()
        null = subprocess.DEVNULL
        self.watchdog = subprocess.Popen(["/bin/sh", "-c", WATCHDOG], cwd="/", stdin=reader, stdout=null, stderr=null, process_group=0)
        os.close(reader)
        with log.open("ab") as output:
            super().__init__(line, cwd=cwd, env=environment, stdin=null, stdout=output, stderr=output, process_group=self.watchdog.pid)

    def __exit__(self, *_: object) -> None:
        self.close()

    def failure(self, what: str) -> str:
        return f"{Path(self.line[0]).name} {what}. The end of {self.log}:\n{self.log.read_text(errors='replace')[-2000:]}"

    def assert_running(self) -> None:
        assert self.poll() is None, self.failure(f"has exited with code {self.returncode}")

    def ready_when(self, holds: Callable[[], object], seconds: float = 300, interval: float = 0.1) -> Process:
        is_in_time = poll(lambda: self.poll() is not None or holds(), seconds, interval)
        self.assert_running()
        assert is_in_time, self.failure(f"is not ready after {seconds:.0f} s")
        return self

    def freeze(self) -> None:
        os.killpg(self.watchdog.pid, signal.SIGSTOP)
        self.watchdog.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        super().kill()
        # The group's ID cannot be reused before the watchdog is reaped.
        if self.watchdog.returncode is None:
            os.killpg(self.watchdog.pid, signal.SIGKILL)
            self.watchdog.wait()
            os.close(self.lifeline)
        self.wait()

    def close(self) -> None:
        if self.grace:
            self.terminate()
            with suppress(subprocess.TimeoutExpired):
                self.wait(self.grace)
        self.kill()


def start_minio(data: Path, address: str, environment: Mapping[str, str], wrapper: Sequence[str] = (), binary: str = "minio") -> Process:
    """A MinIO without its console and update check. Its log is beside `data`."""
    line, log = [*wrapper, binary, "server", "--quiet", "--address", address, str(data)], data.parent / f"{data.name}.log"
    process = Process(line, log, {**environment, "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"})
    return process.ready_when(lambda: responds(f"http://{address}/minio/health/cluster"))


def start_dev_cluster(binary: str, home: Path, count: int, port: int, environment: Mapping[str, str], *arguments: str) -> Process:
    """Each node takes ten ports, from `port` on."""
    line, log = [binary, "dev-cluster", str(count), f"--dir={home}", f"--base-port={port}", *arguments], home / "dev-cluster.log"
    home.mkdir(exist_ok=True)
    log.unlink(missing_ok=True)
    return Process(line, log, environment, grace=300).ready_when(lambda: b"nodes are serving" in log.read_bytes())


class Server:
    """A minikv that runs in `home`, and keeps its three ports and its log file, `home/NAME.log`, across restarts."""

    def __init__(self, binary: str, home: Path, name: str, environment: dict[str, str], port: int = 0, host: str = HOST) -> None:
        self.binary, self.home, self.name, self.environment, self.log = binary, home, name, environment, home / f"{name}.log"
        self.port, self.scheme = port or free_port(3), "http"
        self.s3, self.http, self.rpc = (f"{host}:{self.port + offset}" for offset in range(3))
        self.process: Process | None = None

    def launch(self, *arguments: str, wrapper: Sequence[str] = ()) -> None:
        """Does not wait."""
        assert not self.is_running(), f"{self.name} is already running"
        self.kill()
        self.scheme = "https" if any(argument.startswith("--tls") for argument in arguments) else "http"
        rpc = [] if "gateway" in arguments else ["--rpc-addr", self.rpc]
        line = [*wrapper, self.binary, "server", "--s3-addr", self.s3, "--http-addr", self.http, *rpc, *arguments]
        self.process = Process(line, self.log, self.environment, self.home)

    def start(self, *arguments: str) -> None:
        self.launch(*arguments)
        self.wait_until_ready()

    def running_process(self) -> Process:
        assert self.process, f"{self.name} was never started"
        self.process.assert_running()
        return self.process

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def is_ready(self) -> bool:
        self.running_process()
        return responds(f"{self.scheme}://{self.http}/readyz")

    def wait_until_ready(self, seconds: float = 300, interval: float = 0.1) -> None:
        self.running_process().ready_when(self.is_ready, seconds, interval)

    def kill(self) -> None:
        if self.process:
            self.process.kill()

    def stop(self, seconds: float = 300) -> None:
        assert self.process
        self.process.terminate()
        assert self.process.wait(seconds) == 0, self.process.failure("did not shut down cleanly")
        self.kill()

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        line = [self.binary, *arguments, "--http-endpoint", f"{self.scheme}://{self.http}"]
        return subprocess.run(line, cwd=self.home, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=900)

    def command(self, *arguments: str) -> Any:
        done = self.run(*arguments, "--json")
        assert done.returncode == 0, f"minikv {' '.join(arguments)}: {done.stdout}{done.stderr}"
        return json.loads(done.stdout)


if __name__ == "__main__":
    # Holds a block of ports for the shell script that is its parent.
    script, reserved = os.getppid(), reserve_block()
    print(os.getpid(), reserved.start, reserved.stop, flush=True)
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    poll(lambda: os.getppid() != script, float("inf"), 1)
