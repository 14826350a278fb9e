"""The CPU time and memory of a server, and how they grow."""

import re
import statistics
import time
from collections.abc import Callable
from pathlib import Path

from harness import until

from .node import Node


def cpu_ms(node: Node) -> float:
    assert node.process
    # The ID that clock_getcpuclockid(3) returns on Linux.
    return 1000 * time.clock_gettime(~node.process.pid << 3 | 2)


def cost_ms(node: Node, work: Callable[[], object], times: int = 9) -> float:
    """The median of the server's CPU time during `work`."""
    costs = []
    for _ in range(times):
        before = cpu_ms(node)
        work()
        costs.append(cpu_ms(node) - before)
    return statistics.median(costs)


def wait_until_idle(node: Node) -> None:
    until("the server is idle", lambda: cost_ms(node, lambda: time.sleep(0.5), 1) < 10, 120)


def peak_mib(node: Node, work: Callable[[], object]) -> int:
    """The most memory that the server holds during `work`, without mapped files."""
    assert node.process
    Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")
    work()
    kib = {name: int(value) for name, value in re.findall(r"(\w+):\s+(\d+) kB", Path(f"/proc/{node.process.pid}/status").read_text())}
    return (kib["VmHWM"] - kib["RssFile"]) // 1024


def stays_level(what: str, unit: str, sizes: tuple[int, int], measure: Callable[[range], float], ratio: float = 2.5) -> None:
    """`measure` adds the items with these numbers, and returns the cost."""
    small, large = measure(range(sizes[0])), measure(range(*sizes))
    assert large < ratio * small, f"{small:.1f} {unit} with {sizes[0]} {what}, {large:.1f} {unit} with {sizes[1]}"
