"""Runs different jobs at the same time."""

from collections.abc import Callable
from typing import TypeVar

from faults.accidents.objects import in_parallel

T = TypeVar("T")


def together(*jobs: Callable[[], T]) -> list[T]:
    """Runs each job in a new thread, and returns their results."""
    return in_parallel(lambda job: job(), jobs, len(jobs))
