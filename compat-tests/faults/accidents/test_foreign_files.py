"""Files of other programs do not stop a store, and are never deleted."""

import shutil
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from .cases import case
from .disk import KIB
from .lab import Lab, form_store
from .node import Node
from .objects import Objects

SYSTEM_ENTRIES = [".zfs/snapshot/a", ".snapshot/hourly.0/a", "@eaDir/a/SYNOINDEX", ".DS_Store", "._label", "._1.json", ".Trash-1000/files/a", "#recycle/a"]


def plant(directories: Iterable[Path], names: Sequence[str] = SYSTEM_ENTRIES) -> list[Path]:
    files = [directory / name for directory in directories for name in names]
    for file in files:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(str(file))
    return files


def own_directories(top: Path) -> list[Path]:
    others = {name.partition("/")[0] for name in SYSTEM_ENTRIES}
    return [path for path in top.glob("**/") if not others & set(path.parts)]


def check_unchanged(files: list[Path]) -> None:
    changed = [file for file in files if not file.exists() or file.read_text() != str(file)]
    assert not changed, f"changed or deleted: {changed}"


def arrange(node: Node, layout: str) -> list[Path]:
    paths = [node.root / f"d{number}" for number in range(1 if layout == "plain" else 4)]
    first, *rest = map(str, paths)
    node.options = ["--data-dir", first, "--drives", ",".join(rest)] if layout == "separate" else [first, *rest]
    if layout == "member":
        node.options += ["--advertise-addr", node.rpc]
    return paths


@case(plain={"layout": "plain"}, separate={"layout": "separate"}, member={"layout": "member"}, crash={"crash": True})
def store_starts_and_restarts_among_other_files(lab: Lab, layout: str = "mirror", crash: bool = False) -> None:
    node, objects = lab.node(), Objects()
    paths = arrange(node, layout)
    planted = plant(paths)
    form_store(node)
    objects.write(node, 4, 300 * KIB)
    if layout != "plain":
        node.insist("drive", "flush")
    node.end(crash)
    planted += plant(own_directories(node.root)) + plant(paths, ["notes.txt", "photos/a.jpg"])
    node.start()
    objects.write(node, 4, 300 * KIB)
    if layout != "plain":
        node.insist("drive", "flush")
        assert {drive["state"] for drive in node.erasure()["drives"]} == {"online"}
    objects.check(node)
    node.stop()
    check_unchanged(planted)


@case(plain={"layout": "plain"}, member={"layout": "member"})
def first_start_names_an_unknown_file(lab: Lab, layout: str = "mirror") -> None:
    node = lab.node()
    planted = plant(arrange(node, layout)[:1], [*SYSTEM_ENTRIES, "notes.txt"])
    node.launch()
    assert not node.becomes_ready(60) and "notes.txt" in node.log.read_text(), node.log.read_text()
    check_unchanged(planted)


@case()
def store_is_restored_and_grows_among_system_entries(lab: Lab) -> None:
    node, objects = lab.cluster(1)[0], Objects()
    objects.write(node, 4, 300 * KIB)
    backup, added, paths = lab.home / "backup", node.root / "added", arrange(node, "mirror")
    node.command("backup", str(backup))
    node.stop()
    planted = plant([*paths, added, *own_directories(backup)])

    def restore() -> subprocess.CompletedProcess[str]:
        line = [lab.binary, "restore", str(backup), "--data-dir", str(paths[0])]
        return subprocess.run(line, env=node.environment, capture_output=True, text=True, check=False)

    (notes,) = plant(paths[:1], ["notes.txt"])
    assert "notes.txt" in (done := restore()).stderr, done.stderr
    notes.unlink()
    assert (done := restore()).returncode == 0, done.stderr
    node.start()
    node.insist("drive", "add", str(added), seconds=30)
    lab.within(30, "all drives are online", lambda: [drive["state"] for drive in node.erasure()["drives"]] == ["online"] * 5)
    objects.check(node)
    check_unchanged(planted)


@case(quick=False)
def member_that_lost_its_data_directory_rejoins_on_its_labeled_drives(lab: Lab) -> None:
    first, second, node, objects = lab.member(4), lab.member(4), lab.node(), Objects()
    paths = arrange(node, "member")
    form_store(first, second, node)
    objects.write(node, 4, 300 * KIB)
    node.insist("drive", "flush")
    node.stop()
    shutil.rmtree(paths[0] / "minikv-data")
    planted = plant(paths, [*SYSTEM_ENTRIES, "notes.txt"])
    node.start(first.invitation(), "--replace", "3")
    objects.check(node, retry_seconds=60)
    check_unchanged(planted)
