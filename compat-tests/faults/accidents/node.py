"""A server on a machine of its own: a directory with its disks, and a clock.

Elsewhere: the process and the command line (`harness`), creating and cleaning up (`lab`).
"""

import json
import os
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import Server, poll, responds, until

from .cgroup import MemoryCgroup
from .client import Response, send
from .disk import Disk, copy_files

HOUR, DAY, YEAR = 3600, 86400, 365 * 86400
# faketime caches the offset for up to two seconds.
CLOCK_DELAY = 3


class Node(Server):
    def __init__(self, binary: str, home: Path, name: str, environment: dict[str, str]) -> None:
        self.root, self.clock_file = home / name, home / f"{name}.clock"
        super().__init__(binary, home, name, environment | {"FAKETIME_TIMESTAMP_FILE": str(self.clock_file)})
        self.options: list[str] = []
        self.drives: list[Disk] = []
        self.data_disk: Disk | None = None
        self.cgroup: MemoryCgroup | None = None
        self.root.mkdir()
        self.set_clock(0)

    def __str__(self) -> str:
        return self.name

    @property
    def disks(self) -> list[Disk]:
        return [*self.drives, self.data_disk] if self.data_disk else list(self.drives)

    def storage_options(self) -> list[str]:
        paths = [str(drive.path) for drive in self.drives]
        drives = ["--drives", ",".join(paths)] if paths else []
        return ["--data-dir", str(self.data_disk.path / "data"), *drives] if self.data_disk else paths

    def launch(self, *arguments: str, wrapper: Sequence[str] = ()) -> None:
        wrapper = [*self.cgroup.wrapper, *wrapper] if self.cgroup else wrapper
        super().launch(*self.options, *self.storage_options(), *arguments, wrapper=wrapper)

    def becomes_ready(self, seconds: float) -> bool:
        """For a start that may be rejected."""
        return poll(lambda: not self.is_running() or responds(f"http://{self.http}/readyz"), seconds) and self.is_running()

    def kill(self) -> None:
        was_running = self.is_running()
        super().kill()
        if was_running and self.process and "LD_PRELOAD" in self.environment:
            # faketime removes these only at a normal exit.
            for name in "faketime_shm", "sem.faketime_sem":
                Path(f"/dev/shm/{name}_{self.process.pid}").unlink(missing_ok=True)

    def end(self, crash: bool) -> None:
        self.running_process()
        if crash:
            self.kill()
        else:
            self.stop()

    @contextmanager
    def paused(self) -> Iterator[None]:
        assert self.process and self.is_running(), f"{self} has exited"
        self.process.send_signal(signal.SIGSTOP)
        try:
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def snapshot(self, disk: Disk | None = None) -> Path:
        """Copies one disk, or all, of the running node at one instant. Replaces the previous snapshot."""
        copy = self.home / "snapshot"
        with self.paused():
            copy_files(disk.path if disk else self.root, copy)
        return copy

    def set_clock(self, offset: int) -> None:
        """Takes effect within `CLOCK_DELAY` seconds, if the lab has fake clocks."""
        self.clock_offset = offset
        draft = self.clock_file.with_suffix(".draft")
        draft.write_text(f"{offset:+d}\n")
        draft.replace(self.clock_file)

    def request(self, method: str, url: str, body: bytes = b"", headers: dict[str, str] | None = None, timeout: float = 90) -> Response:
        address, service = (self.http, "minikv") if url.startswith(("/admin/", "/kv/")) else (self.s3, "s3")
        return send(address, service, method, url, body, headers or {}, time.time() + self.clock_offset, timeout)

    def retry(self, method: str, url: str, body: bytes = b"", headers: dict[str, str] | None = None, seconds: float = 300) -> Response:
        """Repeats a request while the server is unavailable."""
        deadline = time.monotonic() + seconds
        while (response := self.request(method, url, body, headers)).status in (0, 503) and self.is_running() and time.monotonic() < deadline:
            time.sleep(0.5)
        return response

    def require(self, method: str, url: str, body: bytes = b"", headers: dict[str, str] | None = None) -> Response:
        response = self.retry(method, url, body, headers)
        assert response.ok, f"{method} {url} on {self}: {response}"
        return response

    def report(self, topic: str) -> Any:
        """The JSON of a status route of the admin API, without the cost of starting a command."""
        return json.loads(self.require("GET", f"/admin/v1/{topic}").body)

    def erasure(self) -> Any:
        """The erasure status, once it includes all groups."""
        return until("all groups report", lambda: not (status := self.report("erasure"))["missing_groups"] and status, interval=1)

    def drive_line(self, disk: Disk) -> Any:
        lines = [line for line in self.erasure()["drives"] if line["path"] == str(disk.path) and line["id"] and line["state"] != "removed"]
        return max(lines, key=lambda line: line["id"], default=None)

    def drive_id(self, disk: Disk) -> str:
        return str(until(f"{disk} is listed", lambda: self.drive_line(disk), interval=1)["id"])

    def insist(self, *arguments: str, seconds: float = 300) -> str:
        """Repeats an idempotent command until it succeeds, and returns its output."""
        deadline = time.monotonic() + seconds
        while (done := self.run(*arguments)).returncode != 0:
            assert self.is_running() and time.monotonic() < deadline, f"minikv {' '.join(arguments)} on {self}: {done.stdout}{done.stderr}"
            time.sleep(3)
        return done.stdout

    def invitation(self, *arguments: str) -> str:
        return "--join=" + self.insist("cluster", "token", "--join-only", *arguments).strip()

    def is_settled(self) -> bool:
        """Whether every group has three replicas in their planned places, and every active node has some."""
        status = self.report("cluster")
        active = [node for node in status["nodes"] if node["state"] == "active"]
        return status["copies"] == 3 and all(group["settled"] for group in status["groups"]) and all(node["groups"] for node in active)


def start_all(nodes: Sequence[Node], seconds: float = 300) -> None:
    for node in nodes:
        node.launch()
    for node in nodes:
        node.wait_until_ready(seconds)
