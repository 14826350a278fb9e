"""Stores the consumer of each release as VERSION.rs.xz."""

import lzma
from pathlib import Path

DIRECTORY = Path(__file__).resolve().parent
WORKSPACE = DIRECTORY.parents[2]
PUBLIC_CRATES = ["minikv", "minikv_core", "minikv_net", "minikv_proto"]
# The one released use that cannot hold, because its crate has no stable release. The changelog of 0.6 says so.
WITHDRAWN = "// type Watch of openraft_rt::AsyncRuntime for minikv_core::env::runtime::EnvRuntime"


def load() -> dict[str, list[str]]:
    return {file.name.removesuffix(".rs.xz"): lzma.decompress(file.read_bytes()).decode().splitlines() for file in sorted(DIRECTORY.glob("*.rs.xz"))}


def store(version: str, consumer: list[str]) -> None:
    with lzma.open(DIRECTORY / f"{version}.rs.xz", "xt") as file:
        file.writelines(f"{line}\n" for line in consumer)
