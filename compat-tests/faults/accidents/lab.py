"""The nodes and disks of one test.

Always true:
* what the machine lacks raises `Unsupported`, so that the test is skipped and does not pass;
* no process or mount outlives the test. The logs do if it fails.
"""

import ctypes
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Self

from harness import poll, until

from .cgroup import MemoryCgroup
from .client import ACCESS, SECRET
from .disk import Disk, execute
from .node import Node
from .objects import create_bucket

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


class Unsupported(Exception):
    """The test cannot run on this machine, or with this binary."""


def isolate() -> None:
    """Gives this process its own mounts and ports, if it is permitted, and makes signals run its cleanup."""
    for number in signal.SIGTERM, signal.SIGHUP:
        if signal.getsignal(number) == signal.SIG_DFL:
            signal.signal(number, lambda *_: sys.exit("terminated"))
    if sys.platform == "linux" and ctypes.CDLL(None).unshare(CLONE_NEWNS | CLONE_NEWNET) == 0:
        execute("mount", "--make-rprivate", "/")
        execute("ip", "link", "set", "lo", "up")


class Lab:
    def __init__(self, binary: str, patience: float = 1) -> None:
        self.binary, self.patience = binary, patience
        self.home = Path(tempfile.mkdtemp(prefix="minikv-accidents.")).resolve()
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.home), "MINIKV_ROOT_ACCESS_KEY": ACCESS, "MINIKV_ROOT_SECRET_KEY": SECRET}
        self.nodes: list[Node] = []
        self.disks: list[Disk] = []
        # The limit for each node that is created later. 0 means none.
        self.memory_mib = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        has_failed = kind is not None and issubclass(kind, Exception) and kind is not Unsupported
        try:
            if has_failed:
                print(f"The logs and the last status are in {self.home}", flush=True)
                self.save_status()
        finally:
            for node in self.nodes:
                node.kill()
                if node.cgroup:
                    node.cgroup.remove()
            for disk in self.disks:
                disk.unmount()
        if has_failed:
            execute("rm", "-rf", *(path for path in self.home.iterdir() if path.suffix not in (".log", ".json")))
        else:
            shutil.rmtree(self.home)

    def save_status(self) -> None:
        for node in filter(Node.is_running, self.nodes):
            for topic in "status", "cluster", "erasure":
                (self.home / f"{node}-{topic}.json").write_bytes(node.request("GET", f"/admin/v1/{topic}", timeout=5).body)

    def within(self, seconds: float, what: str, holds: Callable[[], object]) -> None:
        """Waits for an outcome that an idle machine must reach in `seconds`."""
        until(what, holds, seconds * self.patience, interval=1)

    def configure(self, **settings: int) -> None:
        """Sets `store.*` settings for the nodes that are created later."""
        self.environment |= {f"MINIKV_STORE_{name.upper()}": str(value) for name, value in settings.items()}

    def use_small_reserves(self) -> None:
        self.configure(overlay_mib=4, segment_mib=4, release_after_seconds=1)

    def use_fake_clocks(self) -> None:
        libraries = [path for pattern in ("lib*", "lib/*") for path in Path("/usr").glob(f"{pattern}/faketime/libfaketimeMT.so.1")]
        if not libraries:
            raise Unsupported("faketime is not installed")
        if "libc.so" not in subprocess.run(["ldd", self.binary], capture_output=True, text=True, check=False).stdout:
            raise Unsupported("faketime cannot change the clock of a statically linked binary")
        self.environment |= {"LD_PRELOAD": str(libraries[0]), "FAKETIME_CACHE_DURATION": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}

    def disk(self, node: Node, mib: int, fs: str = "ext4", path: Path | None = None) -> Disk:
        """Mounts an empty disk on the node's machine."""
        if os.geteuid() != 0 or not shutil.which(f"mkfs.{fs}"):
            raise Unsupported(f"needs root and mkfs.{fs}")
        name, is_first = f"disk-{len(self.disks) + 1}", all(disk.fs != fs for disk in self.disks)
        disk = Disk(self.home / f"{name}.img", path or node.root / name, mib, fs)
        self.disks.append(disk)
        if not is_first:
            disk.mount()
        elif not poll(disk.try_mount, 5):
            raise Unsupported(f"cannot mount {fs} on a loop device")
        return disk

    def node(self) -> Node:
        self.nodes.append(Node(self.binary, self.home, f"node-{len(self.nodes) + 1}", self.environment))
        if self.memory_mib:
            self.confine(self.nodes[-1])
        return self.nodes[-1]

    def confine(self, node: Node) -> None:
        try:
            node.cgroup = MemoryCgroup(f"{self.home.name}-{node}", self.memory_mib)
        except OSError as error:
            raise Unsupported(f"cannot create a memory cgroup: {error}") from error
        # As in a container, the pages of the binary count too. They are charged to their first reader.
        node.binary = shutil.copy(self.binary, str(self.home / f"minikv-{node}"))
        with Path(node.binary).open("rb") as copy:
            os.fsync(copy)
            os.posix_fadvise(copy.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def node_with_directories(self, drives: int) -> Node:
        """A single node on plain directories: one, or drives that also hold the data directory."""
        node = self.node()
        node.options = [str(node.root / f"drive-{number}") for number in range(drives or 1)]
        for path in node.options:
            Path(path).mkdir()
        return node

    def node_with_disks(self, drives: int, mib: int, fs: str = "ext4", separate: bool = False) -> Node:
        """A single node whose data directory is mirrored on its drives, or on a `separate` disk."""
        self.use_small_reserves()
        node = self.node()
        node.drives = [self.disk(node, mib, fs) for _ in range(drives)]
        node.data_disk = self.disk(node, mib, fs) if separate else None
        return node

    def member(self, drives: int = 0) -> Node:
        """A node that can be part of a cluster. It uses plain directories, which need no privileges."""
        node = self.node()
        node.options = ["--advertise-addr", node.rpc, "--zone", node.name, "--data-dir", str(node.root / "data")]
        if drives:
            node.options += ["--drives", ",".join(str(node.root / f"drive-{number}") for number in range(drives))]
        return node

    def cluster(self, count: int, drives: int = 0) -> list[Node]:
        nodes = [self.member(drives) for _ in range(count)]
        form_store(*nodes)
        return nodes


def form_store(first: Node, *others: Node) -> None:
    """Starts new nodes as one store, with the bucket `data`."""
    first.start()
    for node in others:
        node.start(first.invitation())
    if others:
        until("the groups have settled", first.is_settled, 600, interval=1)
    create_bucket(first, "data")
