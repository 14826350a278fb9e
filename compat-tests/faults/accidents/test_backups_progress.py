"""A backup copies shared data once, keeps what it has copied, and holds the server only while it makes progress."""

import json
import os
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from harness import until

from .cases import case
from .client import ACCESS, SECRET
from .disk import MIB, execute
from .lab import Lab
from .node import Node
from .test_backups import USAGE_BYTES, size_of
from .versions import enable_versioning


class StallingLink:
    """A link to a node's HTTP port, which stalls after `limit` bytes of responses until `resume` is set."""

    def __init__(self, node: Node, limit: int) -> None:
        self.node, self.left, self.resume = node, limit, threading.Event()
        self.listener, self.sockets = socket.create_server(("127.0.0.1", 0)), list[socket.socket]()
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        host, _, port = self.node.http.rpartition(":")
        with suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                server = socket.create_connection((host, int(port)))
                self.sockets += [client, server]
                for ends in (client, server, False), (server, client, True):
                    ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self.carry, args=ends, daemon=True).start()

    def carry(self, source: socket.socket, sink: socket.socket, is_response: bool) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                if is_response:
                    self.left -= len(data)
                    if self.left < 0:
                        self.resume.wait()
                sink.sendall(data)

    def cut(self) -> None:
        for end in self.listener, *self.sockets:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()
        self.resume.set()


@contextmanager
def stalled_backup(node: Node, limit: int, *arguments: str) -> Iterator[tuple[StallingLink, subprocess.Popen[bytes]]]:
    """Enters the block once the backup has received `limit` bytes, or has ended."""
    link = StallingLink(node, limit)
    line = [node.binary, "backup", *arguments, "--http-endpoint", link.url]
    with (node.home / "backup.log").open("a") as log, subprocess.Popen(line, cwd=node.home, env=node.environment, stdout=log, stderr=log) as process:
        try:
            until("the link stalls", lambda: link.left < 0 or process.poll() is not None, 120, interval=0.02)
            yield link, process
        finally:
            process.kill()
            link.cut()


def restored(lab: Lab, vault: Path | str, *options: str, drives: int = 0) -> Node:
    copy = lab.node()
    copy.options = ["--data-dir", str(copy.root / "data")]
    if drives:
        copy.options += ["--drives", ",".join(str(copy.root / f"drive-{number}") for number in range(drives))]
    subprocess.run([lab.binary, "restore", str(vault), *options, *copy.options], env=lab.environment, check=True, capture_output=True)
    copy.start()
    return copy


@case(
    small={"size": 20_000},
    onto_drives={"drives": 3},
    far_apart={"count": 1, "versions": 300},
    small_and_far_apart={"count": 1, "size": 20_000, "versions": 300},
)
def rewound_objects_are_copied_counted_and_restored_once(lab: Lab, count: int = 3, size: int = 2 * MIB, versions: int = 1, drives: int = 0) -> None:
    """Empty `versions` with large metadata put an object and its copy into different pages."""
    lab.environment["MINIKV_AUDIT"] = "false"
    node, vault, fresh = lab.cluster(1)[0], lab.home / "vault", lab.home / "fresh"
    enable_versioning(node)
    objects = {f"/data/{number}": os.urandom(size) for number in range(count)}
    originals = [f"{key}?versionId={node.require('PUT', key, body).headers['x-amz-version-id']}" for key, body in objects.items()]
    node.command("bucket", "snapshot", "create", "data", "good")
    node.command("backup", str(vault))
    for key in objects:
        for _ in range(4 * versions):
            node.require("PUT", key, headers={"x-amz-meta-filler": "x" * 1900})
    node.command("bucket", "rewind", "data", "--snapshot", "good", "--yes")
    for destination in vault, fresh:
        counted = node.command("backup", str(destination))["bytes"]
        sizes = counted, size_of(destination, "*.pack")
        assert all(0 <= one - count * size <= 2 * USAGE_BYTES for one in sizes), (destination, sizes)

    copy = restored(lab, vault, drives=drives)
    assert copy.report("status")["log_live_bytes"] < 1.5 * count * size
    copy.command("bucket", "snapshot", "rm", "data", "good")
    for original in originals:
        copy.require("DELETE", original)
    copy.insist("compact")
    copy.insist("verify", "--deep", seconds=0)
    assert all(copy.require("GET", key).body == body for key, body in objects.items())


@case(quick=False)
def backup_after_a_rewind_fits_an_identical_disk(lab: Lab) -> None:
    node, vault = lab.node_with_disks(1, 200), lab.home / "vault"
    node.start()
    node.require("PUT", "/data")
    enable_versioning(node)
    keys = [f"/data/{number}" for number in range(25)]
    for key in keys:
        node.require("PUT", key, os.urandom(4 * MIB))
    node.command("bucket", "snapshot", "create", "data", "good")
    for key in keys:
        node.require("DELETE", key)
    node.command("bucket", "rewind", "data", "--snapshot", "good", "--yes")
    node.command("backup", str(vault))
    settings = [f"{name}={value}" for name, value in lab.environment.items() if name.startswith("MINIKV_STORE_")]
    execute("env", *settings, lab.binary, "restore", vault, "--data-dir", lab.disk(node, 200).path / "data")


@case(
    interrupted={"stop": signal.SIGINT},
    cut_link={"stop": None},
    full={"options": ("--full",)},
    bucket={"in_bucket": True},
)
def interrupted_backups_of_one_object_add_up(lab: Lab, stop: int | None = signal.SIGKILL, options: tuple[str, ...] = (), in_bucket: bool = False) -> None:
    """It takes more attempts than a run reads unfinished manifests."""
    lab.environment |= {"MINIKV_BACKUP_ACCESS_KEY": ACCESS, "MINIKV_BACKUP_SECRET_KEY": SECRET, "MINIKV_OUTBOUND_ATTEMPTS": "1"}
    node, body, vault, store = lab.cluster(1)[0], os.urandom(20 * MIB), str(lab.home / "vault"), list[str]()
    if in_bucket:
        vault, store = "s3://data/vault", ["--store-endpoint", f"http://{lab.cluster(1)[0].s3}"]
        options += ("--allow-unencrypted",)
    node.require("PUT", "/data/large", body)
    for _ in range(12):
        with stalled_backup(node, 9 * MIB // 2, vault, *store, *options, "--keep", "1") as (link, process):
            if stop:
                process.send_signal(stop)
            link.cut()
            if process.wait(60) == 0:
                break
    log = (node.home / "backup.log").read_text()
    assert process.returncode == 0, log
    assert "may still be running" not in log, log
    assert restored(lab, vault, *store).require("GET", "/data/large").body == body


@case(quick=False)
def backup_with_a_hung_disk_releases_the_server(lab: Lab) -> None:
    node = lab.cluster(1)[0]
    disk = lab.disk(node, 64)
    node.require("PUT", "/data/large", os.urandom(8 * MIB))
    with stalled_backup(node, 2 * MIB, str(disk.path / "vault")) as (link, _), disk.frozen():
        link.resume.set()
        assert "\nhold " in node.run("status").stdout
        assert node.run("compact").returncode != 0
        until("the hold ends", lambda: not json.loads(node.run("status", "--json").stdout)["summary"]["holds"], 400, interval=10)
        node.insist("compact", seconds=0)
