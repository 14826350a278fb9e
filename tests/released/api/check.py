#!/usr/bin/env python3
"""Fails if the Rust API of a release is broken, or if the API can grow by accident. See docs/internals/decisions/rust-api.md."""

import argparse
import tempfile
from collections.abc import Iterator
from pathlib import Path

import releases
import rules
import self_test
from exports import Api
from toolchain import build_workspace


def checks(scratch: Path) -> Iterator[tuple[str, list[str]]]:
    """Yields the name and the violations of each check."""
    consumers = releases.load()
    if not consumers:
        raise SystemExit(f"no release is recorded in {releases.DIRECTORY}")
    yield from self_test.checks(scratch)
    build = build_workspace(releases.WORKSPACE, scratch)
    # Releases share most of their lines, so each line is compiled once.
    consumer = list(dict.fromkeys(line for lines in consumers.values() for line in lines if not line.endswith(releases.WITHDRAWN)))
    yield f"the consumers of {', '.join(consumers)} compile", rules.breaks(build, consumer)
    api = Api(build, releases.PUBLIC_CRATES)
    yield "exports are explicit", rules.wildcards(api)
    yield "new types are non-exhaustive", rules.new_exhaustive_types(api, consumer)


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    passed = []
    with tempfile.TemporaryDirectory() as scratch:
        for name, violations in checks(Path(scratch)):
            print(f"{'FAILED' if violations else 'ok'}: {name}", *violations, sep="\n  ", flush=True)
            passed.append(not violations)
    print(f"{passed.count(True)} passed, {passed.count(False)} failed")
    raise SystemExit(0 if all(passed) else 1)


if __name__ == "__main__":
    main()
