"""Upgrades a cluster that runs release 0.6 but never raised its version.

A rolling upgrade and a gateway must be refused, and change nothing. Two nodes that are
upgraded together must migrate without the third, and all must then still run with 0.6.
"""

import argparse
import hashlib
import os
from functools import partial
from pathlib import Path

from harness import until

from .disk import execute
from .lab import Lab, form_store, isolate
from .node import Node, start_all
from .upgrade import Clients, is_whole

# Release 0.5, with cluster version 18.
OLD_STORE = Path(__file__).resolve().parents[3] / "tests/released/store-7d2d317.tar.zst"


def version(node: Node) -> int:
    return int(node.report("status")["cluster_version"]["current"])


def contents(node: Node) -> dict[Path, str]:
    """Without the lock, which names the process."""
    files = [path for path in node.root.rglob("*") if path.is_file() and path.name != "lock"]
    return {path: hashlib.sha256(path.read_bytes()).hexdigest() for path in files}


def expect_refusal(node: Node, binary: str, *arguments: str) -> None:
    node.binary = binary
    node.launch(*arguments)
    assert not node.becomes_ready(60) and not node.is_running(), f"{node} has started"
    log = (node.home / f"{node}.log").read_text()
    assert "is running with version 18" in log and "run `minikv cluster upgrade`" in log, log[-2000:]


def main() -> None:
    parser = argparse.ArgumentParser("python3 -m faults.accidents.skipped_step", description=__doc__)
    parser.add_argument("earlier", type=os.path.abspath, help="the binary of release 0.6")
    parser.add_argument("binary", type=os.path.abspath)
    options = parser.parse_args()
    isolate()
    with Lab(options.earlier) as lab:
        first, second, third = nodes = [lab.member() for _ in range(3)]
        execute("tar", "--zstd", "-xf", OLD_STORE, "-C", first.root, "single")
        (first.root / "single").rename(first.root / "data")
        # As a single node, which takes the lab's root keys. Nodes can join only while the time is trusted.
        as_member, first.options = first.options, ["--data-dir", str(first.root / "data")]
        first.start()
        first.insist("clock", "confirm", "--yes", seconds=30)
        first.stop()
        first.options = as_member
        form_store(*nodes)
        clients = Clients(nodes)
        clients.put_batch(0)

        third.stop()
        before = contents(third)
        expect_refusal(third, options.binary)
        assert contents(third) == before, "the refused start changed the data directory"
        gateway = lab.node()
        expect_refusal(gateway, options.binary, "--role", "gateway", first.invitation("--role", "gateway"))
        assert version(first) == 18
        print("ok: the rolling upgrade was refused", flush=True)

        for node in first, second:
            node.stop()
            node.binary = options.binary
        start_all([first, second])
        until("the cluster has migrated", lambda: version(first) == version(second) == 19)
        clients.put_batch(0)
        clients.check_all(1)
        print("ok: two of three nodes have migrated", flush=True)

        third.binary = options.earlier
        third.start()
        for node in first, second:
            until("every replica is complete", partial(is_whole, third), interval=1)
            node.stop()
            node.binary = options.earlier
            node.start()
        for through, node in enumerate(nodes):
            clients.check_all(through)
            assert version(node) == 19
        first.command("verify", "--deep")
        print("ok: release 0.6 runs the migrated cluster")


if __name__ == "__main__":
    main()
