"""The single-node stores that tests of disks begin with."""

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


def drives_with_mirror_copies(node: Node) -> list[Disk]:
    """Waits for the final number of copies. A new mirror begins with three, even if its scheme needs only two."""

    def holders() -> list[Disk]:
        return [drive for drive in node.drives if (drive.path / "mirror/data/identity").exists()]

    wanted = 2 if len(node.drives) < 4 else 3
    until(f"the mirror has {wanted} copies", lambda: len(holders()) == wanted)
    return holders()


def online_drives(node: Node) -> int:
    return sum(line["state"] == "online" for line in node.erasure()["drives"])
