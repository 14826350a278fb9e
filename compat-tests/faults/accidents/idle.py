"""Counts the reads and writes on the drives of an idle server, whose clocks run faster.

inotify reports them even if the page cache serves them, so the counts are an upper bound for a real disk.
"""

import ctypes
import os
import struct
import time
from contextlib import suppress
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from pathlib import Path

from harness import until

from .client import Response, send
from .disk import KIB
from .lab import Lab
from .node import HOUR, Node

IN_ACCESS, IN_MODIFY, IN_MOVED_TO, IN_CREATE, IN_DELETE = 0x1, 0x2, 0x80, 0x100, 0x200
SPIN_DOWN_SECONDS = 600
MONITORED = ["/metrics", "/readyz", *(f"/admin/v1/{topic}" for topic in ("status", "summary", "erasure", "drives", "usage"))]


@dataclass
class Wake:
    """Accesses between which a disk would not spin down. The times are in the server's seconds."""

    first: float
    last: float
    reads: int = 0
    writes: int = 0


class WatchedDrive:
    def __init__(self, path: Path) -> None:
        libc = ctypes.CDLL(None)
        self.events: int = libc.inotify_init1(os.O_NONBLOCK)
        self.wakes: list[Wake] = []
        for directory, _, _ in list(os.walk(path)):
            watch = libc.inotify_add_watch(self.events, os.fsencode(directory), IN_ACCESS | IN_MODIFY | IN_MOVED_TO | IN_CREATE | IN_DELETE)
            assert watch >= 0, f"cannot watch {directory}"

    def count(self, now: float) -> None:
        with suppress(BlockingIOError):
            events, at = os.read(self.events, 4 << 20), 0
            if not self.wakes or now - self.wakes[-1].last > SPIN_DOWN_SECONDS:
                self.wakes.append(Wake(now, now))
            wake = self.wakes[-1]
            wake.last = now
            while at < len(events):
                _, mask, _, name_length = struct.unpack_from("iIII", events, at)
                at += 16 + name_length
                wake.reads += bool(mask & IN_ACCESS)
                wake.writes += not mask & IN_ACCESS


def monitor(node: Node, url: str) -> Response:
    """Signs with the time that the server reports."""
    date = send(node.http, "minikv", "GET", "/livez", b"", {}, 0, 30).headers["date"]
    return send(node.http, "minikv", "GET", url, b"", {}, parsedate_to_datetime(date).timestamp(), 30)


def watch_idle_drives(lab: Lab, drives: int, hours: float, speed: int, urls: list[str]) -> list[list[Wake]]:
    """Fills a store, lets it settle, and then requests `urls` every five of its minutes. Returns the wakes of each drive."""
    lab.use_fake_clocks()
    node = lab.node()
    paths = [node.root / f"drive-{number}" for number in range(drives)]
    node.options = ["--data-dir", str(node.root / "data"), "--drives", ",".join(map(str, paths)), "--fsync", "never"]
    node.start()
    node.require("PUT", "/data")
    for number in range(40):
        node.require("PUT", f"/data/{number}", os.urandom(300 * KIB))
    node.insist("drive", "flush")
    node.stop()
    node.clock_file.write_text(f"+0 x{speed}\n")
    node.environment |= {"FAKETIME_DONT_FAKE_MONOTONIC": "0", "FAKETIME_CACHE_DURATION": "1000000"}
    node.start()
    time.sleep(HOUR / 2 / speed)
    watched, began = [WatchedDrive(path) for path in paths], time.monotonic()
    while time.monotonic() < began + hours * HOUR / speed:
        until("the server responds", lambda: all(monitor(node, url).ok for url in urls))
        for _ in range(5):
            time.sleep(60 / speed)
            for drive in watched:
                drive.count((time.monotonic() - began) * speed)
    assert node.is_running(), f"{node} has exited"
    for drive in watched:
        os.close(drive.events)
    return [drive.wakes for drive in watched]
