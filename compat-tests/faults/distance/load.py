"""Sends many requests, and summarizes their replies."""

import itertools
import time
from collections.abc import Callable
from dataclasses import replace

from faults.accidents.objects import in_parallel

from .client import Client, Reply
from .threads import together

# Takes the number of the request.
Request = Callable[[int], Reply]
MAX_REQUESTS = 20_000


def repeat(request: Request, seconds: float, clients: int = 1, pause: float = 0) -> list[Reply]:
    """Each client sends one request after another. Only the replies of failed requests keep their bodies."""
    deadline, numbers = time.monotonic() + seconds, itertools.count()
    replies: list[Reply] = []

    def client() -> None:
        while time.monotonic() < deadline and (number := next(numbers)) < MAX_REQUESTS:
            reply = request(number)
            replies.append(replace(reply, body=b"") if reply.ok else reply)
            time.sleep(pause if reply.ok else max(pause, 0.2))

    together(*[client] * clients)
    return replies


def put_at_once(client: Client, count: int, size: int) -> list[Reply]:
    return in_parallel(lambda number: client.put(f"k{number}", size, timeout=180), range(count), count)


def failures(replies: list[Reply]) -> list[Reply]:
    return [reply for reply in replies if not reply.ok]


def require_success(replies: list[Reply]) -> list[Reply]:
    failed = failures(replies)
    assert not failed, f"{len(failed)} of {len(replies)} requests failed: {failed[0]}"
    return replies


def quantile_ms(replies: list[Reply], quantile: float) -> float:
    """0 is the fastest reply, and 1 the slowest."""
    return sorted(reply.ms for reply in replies)[min(int(len(replies) * quantile), len(replies) - 1)]
