"""The space of deleted objects must return when the drives need it."""

import time
from collections.abc import Sequence

from harness import poll, until

from .cases import case
from .disk import KIB, MIB, Disk
from .lab import Lab
from .objects import Objects, in_parallel
from .stores import data_fragments, store_on
from .versions import Versions, enable_versioning


@case(quick=False, three_drives={"sizes": (48, 200, 300)})
def deletes_free_space_on_unequal_drives(lab: Lab, sizes: Sequence[int] = (32, 32, 32, 32, 32, 300)) -> None:
    """Every pack needs the first drive, which is about 90% full. A fifth of each pack is deleted."""
    node = store_on(lab, sizes, 250)
    node.command("drive", "snapshot", "set", "--interval", "off")
    enable_versioning(node)
    small, data = node.drives[0], data_fragments(node)
    size = int(small.free() * data * 0.88) // 400
    keys = in_parallel(lambda key: Versions(node, f"key{key}", 10, size), range(40))
    node.command("drive", "flush")
    before = small.free()
    for versions in keys:
        versions.delete_oldest(2)
    lab.within(100, "half of the deleted bytes are free", lambda: small.free() - before > 40 * size // data)


@case(quick=False, mirrored={"data_mib": 0})
def failed_rewrites_return_their_space(lab: Lab, data_mib: int = 150) -> None:
    """One drive has space for one rewritten pack at a time."""
    node, size = store_on(lab, [120] * 6, data_mib), 4 * MIB + KIB
    enable_versioning(node)
    keys = [Versions(node, f"key{key}", 4, size) for key in range(10)]
    node.command("drive", "flush")
    max(node.drives, key=Disk.free).fill(3 * size // 4)
    for versions in keys:
        versions.delete_oldest(2)
    until("the objects are released", lambda: node.erasure()["packed_bytes"] < 21 * size, interval=1)
    lab.within(45, "the packs are rewritten", lambda: node.erasure()["overhead"] < 1.65)
    assert poll(lambda: not any(any(drive.path.glob("tmp/*")) for drive in node.drives), 20), "unfinished files remain"


@case(quick=False, mirrored={"data_mib": 0, "size": 20 * MIB}, packed_later={"count": 3, "size": 3 * MIB})
def deleted_data_does_not_cause_507(lab: Lab, count: int = 6, data_mib: int = 64, size: int = 40 * MIB) -> None:
    """Each upload replaces the previous one, with the default release delay. Clients retry 503, but not 507."""
    node, objects = store_on(lab, [80] * count, data_mib, release_after_seconds=900), Objects()
    deadline = time.monotonic() + 100 * lab.patience
    for _ in range(2 * node.drives[0].free() * data_fragments(node) // size + 1):
        objects.write(node, 1, size, retry_seconds=deadline - time.monotonic())
        for url in list(objects.contents)[:-1]:
            node.require("DELETE", url)
            del objects.contents[url]
    objects.check(node)


@case(mirrored={"sizes": (200, 200, 600), "data_mib": 0})
def status_shows_usable_space(lab: Lab, sizes: Sequence[int] = (100, 100, 100, 100, 100, 400), data_mib: int = 60) -> None:
    node = store_on(lab, sizes, data_mib)
    usable = min(drive.free() for drive in node.drives) * data_fragments(node)
    assert 0.6 * usable < node.erasure()["available_bytes"] < 1.1 * usable
    assert "for new objects" in node.run("erasure", "status").stdout
