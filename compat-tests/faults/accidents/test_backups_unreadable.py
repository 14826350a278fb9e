"""A bad sector in a backup costs only the data on it, and the next backup replaces that."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .cases import case
from .disk import execute
from .lab import Lab
from .node import Node


@contextmanager
def unreadable(lab: Lab, node: Node, file: Path) -> Iterator[None]:
    """Reads of the file fail with EIO."""
    disk = lab.disk(node, 32)
    execute("mount", "--bind", shutil.copy(file, disk.path), file)
    try:
        disk.cut()
        yield
    finally:
        execute("umount", file)


@case()
def bad_sector_in_a_backup_is_reported_skipped_and_replaced(lab: Lab) -> None:
    node, copy, vault = lab.cluster(1)[0], lab.node(), lab.home / "vault"
    values = {f"/data/{number}": os.urandom(300_000) for number in range(8)}
    for url, value in values.items():
        node.require("PUT", url, value)
    node.command("backup", str(vault))
    with unreadable(lab, node, max(vault.glob("data/*/*.pack"), key=lambda file: file.stat().st_size)):
        assert node.run("backup", str(vault), "--verify").returncode == 1
        assert node.report("backup-history")["damaged"]
        assert any(problem["topic"] == "backup" for problem in node.report("summary")["health"]["problems"])

        copy.options = ["--data-dir", str(copy.root / "data")]
        execute(lab.binary, "restore", vault, "--accept-loss", *copy.options)
        copy.start()
        intact = sum(copy.request("GET", url).body == value for url, value in values.items())
        assert 4 <= intact < 8, intact

        healed = node.command("backup", str(vault))
        assert healed["verified"] and healed["written_bytes"] < healed["bytes"], healed
        assert not node.report("backup-history")["damaged"]
        execute(lab.binary, "restore", vault, "--data-dir", lab.home / "whole")
