#!/usr/bin/env python3
"""Records the Rust API of the working tree as a release, and prints the uses that cannot be checked."""

import argparse
import tempfile
from pathlib import Path

import releases
from consumer import UNCHECKED, generate
from exports import Api
from toolchain import build_workspace


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version", help="such as 0.4")
    version = parser.parse_args().version
    if version in releases.load():
        raise SystemExit(f"{version} is already recorded")
    with tempfile.TemporaryDirectory() as scratch:
        consumer = generate(Api(build_workspace(releases.WORKSPACE, Path(scratch)), releases.PUBLIC_CRATES))
    releases.store(version, consumer)
    unchecked = [line for line in consumer if line.startswith(UNCHECKED)]
    print(*unchecked, f"recorded {len(consumer) - len(unchecked)} uses", sep="\n")


if __name__ == "__main__":
    main()
