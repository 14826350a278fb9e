"""The single-node stores that tests of disks begin with."""

import subprocess
from collections.abc import Sequence

from harness import until

from .disk import KIB, Disk
from .lab import Lab, form_store
from .node import Node
from .objects import ENCRYPTED, Objects


def packed_store(lab: Lab, drives: int, fs: str = "ext4", separate: bool = False) -> tuple[Node, Objects]:
    node, objects = lab.node_with_disks(drives, 320, fs, separate), Objects()
    form_store(node)
    objects.write(node, 20, 300 * KIB)
    objects.write(node, 4, KIB, headers=ENCRYPTED)
    node.command("drive", "flush")
    return node, objects


def store_on(lab: Lab, sizes: Sequence[int], data_mib: int = 150, **settings: int) -> Node:
    """An empty store on drives of these sizes, in MiB. If `data_mib` is 0, its data directory is mirrored on them."""
    lab.use_small_reserves()
    lab.configure(**settings)
    node = lab.node()
    node.drives = [lab.disk(node, mib) for mib in sizes]
    node.data_disk = lab.disk(node, data_mib) if data_mib else None
    form_store(node)
    return node


def data_fragments(node: Node) -> int:
    return int(node.erasure()["scheme"].partition("+")[0])


def restore_snapshot(node: Node) -> subprocess.CompletedProcess[str]:
    line = [node.binary, "drive", "snapshot", "restore", *node.storage_options()]
    return subprocess.run(line, env=node.environment, capture_output=True, text=True, check=False)


def drives_with_mirror_copies(node: Node) -> list[Disk]:
    """Waits for the final number of copies. A new mirror begins with three, even if its scheme needs only two."""

    def holders() -> list[Disk]:
        return [drive for drive in node.drives if (drive.path / "mirror/data/identity").exists()]

    wanted = 2 if len(node.drives) < 4 else 3
    until(f"the mirror has {wanted} copies", lambda: len(holders()) == wanted)
    return holders()


def online_drives(node: Node) -> int:
    return sum(line["state"] == "online" for line in node.erasure()["drives"])
