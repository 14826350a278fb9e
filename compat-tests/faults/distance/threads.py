"""Runs different jobs at the same time."""

from collections.abc import Callable

from faults.accidents.objects import in_parallel


def together[T](*jobs: Callable[[], T]) -> list[T]:
    """Runs each job in a new thread, and returns their results."""
    return in_parallel(lambda job: job(), jobs, len(jobs))
