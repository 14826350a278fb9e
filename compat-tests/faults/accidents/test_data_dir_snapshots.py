"""A single node whose separate data directory is lost."""

import shutil

from harness import until

from .actions import cut_power
from .cases import case
from .disk import KIB, MIB
from .lab import Lab
from .node import Node
from .objects import ENCRYPTED, Objects
from .stores import packed_store, restore_snapshot


def wait_for_snapshots(node: Node) -> None:
    def is_current() -> bool:
        snapshots = node.erasure()["snapshots"]
        return bool(snapshots["copies"] == 3 and snapshots["lag_seconds"] == 0)

    until("three drives have a current snapshot", is_current)


@case(xfs={"fs": "xfs"})
def lost_data_directory_is_restored_from_the_drives(lab: Lab, fs: str = "ext4") -> None:
    node, objects = packed_store(lab, 6, fs, separate=True)
    assert node.data_disk
    node.command("drive", "snapshot", "set", "--interval", "1s")
    objects.write(node, 2, 5 * MIB, headers=ENCRYPTED)
    objects.write(node, 4, 300 * KIB)
    wait_for_snapshots(node)
    assert not node.erasure()["data_dir_unprotected"]
    assert "in use by a running minikv server" in restore_snapshot(node).stderr

    Objects().write(node, 2, 5 * MIB)
    cut_power([node])
    assert "is not empty" in restore_snapshot(node).stderr
    shutil.rmtree(node.data_disk.path / "data")
    node.launch()
    assert not node.becomes_ready(30) and "minikv drive snapshot restore" in node.log.read_text()
    # A restore needs only one of the drives with a snapshot.
    holder = next(drive for drive in node.drives if any(drive.path.glob("snapshots/*.manifest")))
    holder.unmount()
    done = restore_snapshot(node)
    assert done.returncode == 0 and "later changes are lost" in done.stdout, done.stderr

    node.start()
    objects.check(node, retry_seconds=30)
    holder.mount()
    objects.write(node, 2, 5 * MIB)
    until("the purge is accepted", lambda: node.run("drive", "purge", "--yes").returncode == 0, interval=1)
    wait_for_snapshots(node)
    objects.check(node)


@case()
def restored_store_does_not_replace_its_key_ring(lab: Lab) -> None:
    node, objects = packed_store(lab, 4, separate=True)
    assert node.data_disk
    node.command("drive", "snapshot", "set", "--interval", "1s", "--keys", "no")
    wait_for_snapshots(node)
    data = node.data_disk.path / "data"
    key_ring = (data / "keyring.toml").read_bytes()
    until("no drive has the key ring", lambda: not any(key_ring in file.read_bytes() for drive in node.drives for file in drive.path.glob("snapshots/*.manifest")))
    node.end(crash=True)
    shutil.rmtree(data)
    assert "it has no key ring" in restore_snapshot(node).stdout
    node.launch()
    assert not node.becomes_ready(30) and "keyring.toml is missing" in node.log.read_text()
    (data / "keyring.toml").write_bytes(key_ring)
    node.start()
    objects.check(node)
