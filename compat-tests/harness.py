"""Ports and polling for tests that start real servers."""

import os
import socket
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import TypeVar

T = TypeVar("T")
# A proxy from the environment must not receive requests to the loopback address.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(what: str, holds: Callable[[], T], seconds: float = 300) -> T:
    deadline = time.monotonic() + seconds
    while not (result := holds()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.3)
    return result


def responds(url: str) -> bool:
    try:
        with OPENER.open(url, timeout=5):
            return True
    except OSError:
        return False


def free_ports(count: int = 1) -> Iterator[int]:
    """Yields the first of `count` consecutive free ports.

    They are below the ephemeral range, so that no connection takes a port while its server restarts.
    """
    for first in range(21000 + os.getpid() % 80 * 100, 30000, count):
        try:
            for port in range(first, first + count):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        yield first
