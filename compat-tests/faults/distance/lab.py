"""The hosts, disks and nodes of one test or measurement.

Always true:
* what the machine lacks raises `Unsupported`, so that the test is skipped and does not pass;
* all storage other than a `Disk` is tmpfs, so that the machine's own disk plays no part;
* no process or mount outlives the lab. The logs do if it ends with an error.
"""

import os
import shutil
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from faults.accidents.disk import execute, succeeds
from faults.accidents.lab import Unsupported, isolate
from harness import until

from .client import ACCESS, SECRET
from .disk import Disk
from .network import Host, Network
from .node import RPC_PORT, Node


class Lab:
    def __init__(self, binary: str, home: Path, cleanup: ExitStack) -> None:
        self.binary, self.home, self.cleanup = binary, home, cleanup
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home), "MINIKV_ROOT_ACCESS_KEY": ACCESS, "MINIKV_ROOT_SECRET_KEY": SECRET}
        self.network = Network(home, cleanup)
        self.hosts = self.network.hosts
        self.disks: list[Disk] = []

    def disk(self) -> Disk:
        self.disks.append(Disk(Path(tempfile.mkdtemp(prefix="disk-", dir=self.home)), self.cleanup))
        return self.disks[-1]

    def tmpfs(self) -> Path:
        path = Path(tempfile.mkdtemp(prefix="tmpfs-", dir=self.home))
        execute("mount", "-t", "tmpfs", "-o", "size=8g", "fast", path)
        self.cleanup.callback(execute, "umount", "--lazy", path)
        return path

    def storage(self, disk: Disk | None) -> Path:
        return disk.path if disk else self.tmpfs()

    def node(self, host: Host, *options: str, disk: Disk | None = None, drives: Sequence[Path] = (), memory_mib: int = 0) -> Node:
        """Starts a node whose data directory is on `disk`. A `memory_mib` of 0 keeps the default budget."""
        storage = ["--data-dir", str(self.storage(disk) / "data"), *(["--drives", ",".join(map(str, drives))] if drives else [])]
        budget = {"MINIKV_LIMITS_MEMORY_MIB": str(memory_mib)} if memory_mib else {}
        node = Node(self.binary, self.home, host, self.environment | budget, [*storage, *options])
        self.cleanup.callback(node.kill)
        node.start()
        return node

    def single(self, host: int = 0, disk: Disk | None = None, drives: Sequence[Path] = (), memory_mib: int = 0) -> Node:
        """A store of one node, with the bucket `data`."""
        node = self.node(self.hosts[host], disk=disk, drives=drives, memory_mib=memory_mib)
        node.client.require("PUT", "/data")
        return node

    def cluster(self, drives: int = 0, disks: Mapping[int, Disk] | None = None) -> list[Node]:
        """Three nodes on the first three hosts, with evenly spread leaders and the bucket `data`. The keys of `disks` are host numbers."""
        nodes: list[Node] = []
        for host in self.hosts[:3]:
            options = ["--advertise-addr", f"{host.address}:{RPC_PORT}", "--zone", f"site-{host.number}", *([nodes[0].invitation()] if nodes else [])]
            nodes.append(self.node(host, *options, disk=(disks or {}).get(host.number), drives=[self.tmpfs() for _ in range(drives)]))
        first = nodes[0]

        def is_settled() -> bool:
            groups = first.groups()
            return bool(groups) and all(group["settled"] and len(group["members"]) == 3 for group in groups)

        def spreads_leaders() -> bool:
            first.run("rebalance", "--yes")
            leaders = first.leaders()
            return all(leaders.count(node.id) == 3 for node in nodes)

        until("the groups have settled", is_settled, 120, interval=1)
        first.run("cluster", "upgrade")
        until("each node leads three groups", spreads_leaders, 60, interval=1)
        first.client.require("PUT", "/data")
        return nodes


def check_machine() -> None:
    """Raises `Unsupported` unless a lab can run here."""
    if os.geteuid() != 0:
        raise Unsupported("needs root")
    for program in "cc", "ip", "mkfs.ext4", "unshare":
        if not shutil.which(program):
            raise Unsupported(f"needs {program}")
    for device in "/dev/net/tun", "/dev/fuse", "/dev/loop-control":
        try:
            os.close(os.open(device, os.O_RDWR))
        except OSError as error:
            raise Unsupported(f"needs {device}: {error.strerror}") from error
    if not succeeds("unshare", "--mount", "--net", "true"):
        raise Unsupported("cannot create mount and network namespaces")


@contextmanager
def open_lab(binary: str) -> Iterator[Lab]:
    """Moves this process into namespaces of its own, so each lab needs its own process."""
    check_machine()
    isolate()
    home, has_failed = Path(tempfile.mkdtemp(prefix="minikv-distance.")).resolve(), False
    try:
        with ExitStack() as cleanup:
            lab = Lab(binary, home, cleanup)
            try:
                yield lab
            finally:
                for disk in lab.disks:
                    disk.recover()
    except Exception as error:
        has_failed = not isinstance(error, Unsupported)
        raise
    finally:
        if has_failed:
            print(f"The logs are in {home}", flush=True)
            execute("rm", "-rf", *(path for path in home.iterdir() if path.suffix != ".log"))
        else:
            shutil.rmtree(home)
