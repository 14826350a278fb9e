"""Subvolumes, partitions, quotas and tmpfs under a store, and the short reads of Linux 5.10."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from . import short_reads
from .cases import case
from .disk import MIB, execute, succeeds
from .lab import Lab, Unsupported, form_store
from .node import Node


def mount(cleanup: ExitStack, source: str | Path, path: Path, *options: str) -> Path:
    path.mkdir()
    if not succeeds("mount", *options, source, path):
        raise Unsupported(f"cannot mount {source}")
    cleanup.callback(execute, "umount", "--lazy", path)
    return path


def subvolumes(lab: Lab, node: Node, mib: int, count: int) -> list[Path]:
    pool = lab.disk(node, mib, "btrfs").path
    paths = [pool / f"subvolume-{number}" for number in range(count)]
    for path in paths:
        execute("btrfs", "subvolume", "create", path)
    return paths


@contextmanager
def parts_of_one_disk(lab: Lab, node: Node, kind: str, count: int) -> Iterator[list[Path]]:
    """Directories on a disk of 512 MiB for each."""
    with ExitStack() as cleanup:
        if kind == "partitions":
            image = lab.home / "partitioned.img"
            execute("truncate", "-s", f"{512 * count}M", image)
            attached = subprocess.run(["losetup", "--find", "--show", "--partscan", image], capture_output=True, text=True, check=False)
            if attached.returncode != 0:
                raise Unsupported("cannot attach a loop device")
            loop, sectors, paths = attached.stdout.strip(), MIB, []
            cleanup.callback(execute, "losetup", "--detach", loop)
            for number in range(1, count + 1):
                if not (succeeds("addpart", loop, str(number), str((number - 1) * sectors), str(sectors)) and succeeds("mkfs.ext4", "-q", f"{loop}p{number}")):
                    raise Unsupported("cannot partition a loop device")
                paths.append(mount(cleanup, f"{loop}p{number}", node.root / f"partition-{number}"))
        else:
            paths = subvolumes(lab, node, 512 * count, count)
        if kind == "mounted subvolumes":
            source = subprocess.check_output(["findmnt", "-no", "SOURCE", paths[0].parent], text=True).strip()
            paths = [mount(cleanup, source, node.root / path.name, "-o", f"subvol={path.name}") for path in paths]
        yield paths


def free_mib(node: Node) -> int:
    return int(node.report("summary")["space"]["free_bytes"]) // MIB


@case(mounted={"kind": "mounted subvolumes"}, partitions={"kind": "partitions"})
def drives_on_one_disk_count_as_one_failure(lab: Lab, kind: str = "subvolumes") -> None:
    lab.use_small_reserves()
    with parts_of_one_disk(lab, node := lab.node(), kind, 4) as paths:
        node.options = list(map(str, paths))
        form_store(node)
        assert (tolerance := node.report("summary")["tolerance"])["drives"] == 0, tolerance
        # 2+2 stores everything twice on 2 GiB.
        lab.within(10, "the disk's space counts once", lambda: 600 < free_mib(node) < 1024)


@case(quick=False, partitions={"kind": "partitions"})
def backup_to_the_disk_of_the_store_gets_a_warning(lab: Lab, kind: str = "subvolumes") -> None:
    with parts_of_one_disk(lab, node := lab.node(), kind, 2) as (store, beside):
        node.options = [str(store)]
        form_store(node)
        for path, is_shared in (beside, True), (lab.disk(node, 100).path, False):
            done = node.run("backup", str(path / "backup"), "--data-dir", str(store))
            assert done.returncode == 0 and ("same drive" in done.stdout + done.stderr) == is_shared, done


@case(quick=False, parent_group={"group": "1/1"})
def store_at_its_quota_shows_no_free_space(lab: Lab, group: str = "") -> None:
    """The limit of a parent group is invisible to the server, like that of a user."""
    (store,) = subvolumes(lab, node := lab.node(), 20480, 1)
    execute("btrfs", "quota", "enable", store)
    execute("btrfs", "quota", "rescan", "-w", store)
    if group:
        execute("btrfs", "qgroup", "create", group, store)
        execute("btrfs", "qgroup", "assign", "0/256", group, store)
    limit = [group, str(store)] if group else [str(store)]
    execute("btrfs", "qgroup", "limit", "110M", *limit)
    node.options = [str(store)]
    form_store(node)
    assert group or 0 < free_mib(node) < 110
    assert any(node.request("PUT", f"/data/{number}", os.urandom(2 * MIB)).status == 507 for number in range(60))
    lab.within(10, "the summary shows no free space", lambda: free_mib(node) < 16)
    execute("btrfs", "qgroup", "limit", "none", *limit)
    lab.within(30, "the space returns", lambda: free_mib(node) > 10_000)


@case(quick=False)
def doctor_warns_of_drives_on_tmpfs(lab: Lab) -> None:
    node = lab.node_with_directories(0)
    with ExitStack() as cleanup:
        drives = [mount(cleanup, "none", node.root / name, "-t", "tmpfs") for name in ("first", "second")]
        node.options += ["--drives", ",".join(map(str, drives))]
        form_store(node)
        text = node.run("doctor", "--data-dir", node.options[0]).stdout
        assert all(f"drive {drive} is on tmpfs" in text for drive in drives), text


@case(every_read={"drives": 4, "offset": 0})
def short_reads_are_not_damage(lab: Lab, drives: int = 2, offset: int = 4096) -> None:
    if os.uname().machine not in short_reads.PREADV2:
        raise Unsupported("the number of preadv2 is unknown")
    form_store(node := lab.node_with_directories(drives))
    keys = [f"/data/{os.urandom(450).hex()}" for _ in range(60)]
    for key in keys:
        node.require("PUT", key, key.encode())
    node.stop()
    node.launch(wrapper=[sys.executable, "-I", short_reads.__file__, str(offset)])
    assert node.becomes_ready(60), node.log.read_text()[-500:]
    assert all(node.require("GET", key).body == key.encode() for key in keys)
    assert "damaged file" not in node.log.read_text()
