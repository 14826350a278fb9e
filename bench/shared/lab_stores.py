"""Starts minikv, Garage or MinIO on the hosts of a lab of compat-tests/faults/distance.

Always true: a store has the bucket `data`, and stops with its lab.

Elsewhere: stores without emulated links (launcher.py, cluster.py).
"""

import secrets
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from functools import partial

from faults.distance.client import ACCESS, SECRET, Client
from faults.distance.disk import Disk
from faults.distance.lab import Lab
from faults.distance.network import Host
from harness import Process, responds, until

from . import garage


class Store(ABC):
    def __init__(self, lab: Lab, binary: str) -> None:
        self.lab, self.binary = lab, binary

    @abstractmethod
    def start(self, nodes: int = 3, disk: Disk | None = None, drives: bool = False) -> list[Client]:
        """Starts one node or three, and returns a client on the host of each.

        The first node stores everything on `disk`. With `drives`, minikv erasure-codes objects over two drives per node, as MinIO always does.
        """


class Minikv(Store):
    def start(self, nodes: int = 3, disk: Disk | None = None, drives: bool = False) -> list[Client]:
        if nodes == 1:
            return [self.lab.single(disk=disk).client]
        return [node.client for node in self.lab.cluster(2 if drives else 0, {0: disk} if disk else None)]


class Peer(Store):
    def spawn(self, host: Host, *arguments: str, **variables: str) -> None:
        with host.entered():
            log = self.lab.home / f"node-{host.number + 1}.log"
            self.lab.cleanup.enter_context(Process([self.binary, *arguments], log, self.lab.environment | variables))

    def wait_until_healthy(self, hosts: Sequence[Host], port: int, path: str) -> None:
        for host in hosts:
            with host.entered():
                until(f"node {host.number + 1} is healthy", partial(responds, f"http://{host.address}:{port}{path}"), 180, interval=0.5)

    def create_bucket(self, hosts: Sequence[Host], port: int) -> list[Client]:
        clients = [Client(host, f"{host.address}:{port}") for host in hosts]
        until("the bucket is created", lambda: clients[0].request("PUT", "/data").ok, 60)
        until("all nodes accept uploads", lambda: all(client.put("first").ok for client in clients), 60)
        return clients


class Garage(Peer):
    def start(self, nodes: int = 3, disk: Disk | None = None, drives: bool = False) -> list[Client]:
        hosts, rpc_secret = self.lab.hosts[:nodes], secrets.token_hex(32)
        for node, host in enumerate(hosts):
            path, directory = self.lab.home / f"{node}.toml", self.lab.storage(disk if node == 0 else None)
            path.write_text(garage.configuration(directory, node, host.address, nodes, rpc_secret, fsync=True))
            self.spawn(host, "-c", str(path), "server", RUST_LOG="warn")
        until("Garage accepts commands", lambda: all(self.run(node, "status").returncode == 0 for node in range(nodes)), 60, interval=1)
        garage.apply_layout(self.command, nodes)
        self.wait_until_healthy(hosts, garage.ADMIN_PORT, "/health")
        garage.add_key(self.command, ACCESS, SECRET)
        return self.create_bucket(hosts, garage.S3_PORT)

    def run(self, node: int, *arguments: str) -> subprocess.CompletedProcess[str]:
        line = [self.binary, "-c", f"{self.lab.home}/{node}.toml", *arguments]
        with self.lab.hosts[node].entered():
            return subprocess.run(line, env=self.lab.environment, capture_output=True, text=True, check=False, timeout=60)

    def command(self, node: int, *arguments: str) -> str:
        done = self.run(node, *arguments)
        assert done.returncode == 0, f"garage {' '.join(arguments)}: {done.stderr}"
        return done.stdout.strip()


class Minio(Peer):
    PORT = 9000

    def start(self, nodes: int = 3, disk: Disk | None = None, drives: bool = False) -> list[Client]:
        hosts = self.lab.hosts[:nodes]
        roots = [self.lab.storage(disk if host.number == 0 else None) for host in hosts]
        urls = [f"http://{host.address}:{self.PORT}{root}/drive-{drive}" for host, root in zip(hosts, roots, strict=True) for drive in range(2)]
        paths = urls if nodes > 1 else [str(roots[0] / "data")]
        variables = {"MINIO_ROOT_USER": ACCESS, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_CI_CD": "1", "MINIO_BROWSER": "off", "MINIO_UPDATE": "off"}
        for host in hosts:
            self.spawn(host, "server", "--quiet", f"--address={host.address}:{self.PORT}", *paths, **variables)
        self.wait_until_healthy(hosts, self.PORT, "/minio/health/cluster")
        return self.create_bucket(hosts, self.PORT)
