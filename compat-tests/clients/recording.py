"""Runs the checks for a Python client and records each result, as check.sh does for shell scripts."""

import os
import traceback
from collections.abc import Callable, Iterable


def _reason(error: Exception) -> str:
    """Describes the exception and the line of the check that raised it."""
    frames = traceback.extract_tb(error.__traceback__)
    line = frames[min(1, len(frames) - 1)].line
    return " ".join(f"{type(error).__name__}: {error} at {line}".split())[:300]


def run(client: str, version: str, promises: Iterable[Callable[[], None]]) -> None:
    """Runs each check. The function name, with spaces between the words, is the name of the check."""
    print(client, version)
    scheme = os.environ["SCHEME"]
    with open(os.environ["RESULTS"], "a", encoding="utf-8") as results:
        for promise in promises:
            name = promise.__name__.replace("_", " ")
            outcome, reason = "ok", ""
            try:
                promise()
            except Exception as error:  # noqa: BLE001 any exception from the client must be reported
                outcome, reason = "FAIL", _reason(error)
            print(f"  {outcome:5} {client}/{scheme} {name}{': ' + reason if reason else ''}")
            results.write(f"{client}\t{scheme}\t{name}\t{outcome}\t{reason}\n")
