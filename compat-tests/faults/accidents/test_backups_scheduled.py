"""Backups keep running, or say why not, when their disk, their process or their server fails."""

import json
import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from harness import until

from .cases import case
from .client import ACCESS, SECRET
from .disk import MIB, execute
from .lab import Lab, form_store
from .node import Node


@contextmanager
def schedule(node: Node, destination: Path | str, *options: str, every: str = "3s") -> Iterator[subprocess.Popen[bytes]]:
    line = [node.binary, "backup", str(destination), "--every", every, "--keep", "2", "--http-endpoint", f"http://{node.http}", *options]
    with (node.home / "backup.log").open("w") as log, subprocess.Popen(line, cwd=node.home, env=node.environment, stdout=log, stderr=log) as process:
        try:
            yield process
        finally:
            process.kill()


def logs(lab: Lab, text: str) -> None:
    lab.within(40, f"the schedule logs {text!r}", lambda: text in (lab.home / "backup.log").read_text())


def history(node: Node) -> Any:
    return node.report("backup-history")


def backs_up(lab: Lab, node: Node) -> None:
    before = history(node)["last_backup"]
    lab.within(40, "another backup is recorded", lambda: (now := history(node))["last_backup"] != before and not now["overdue"])


def store(lab: Lab) -> Node:
    node = lab.cluster(1)[0]
    node.require("PUT", "/data/a", os.urandom(MIB))
    return node


def pause_while_copying(process: subprocess.Popen[bytes], vault: Path) -> None:
    until("a backup is running", lambda: any(vault.glob("unfinished/*.zst")), 120, interval=0.005)
    process.send_signal(signal.SIGSTOP)


@case(quick=False, mount_point={"below": ""})
def unmounted_destination_is_never_recreated(lab: Lab, below: str = "minikv") -> None:
    node = store(lab)
    disk = lab.disk(node, 64)
    vault = disk.path / below
    with schedule(node, vault) as process:
        backs_up(lab, node)
        pause_while_copying(process, vault)
        execute("umount", "--lazy", disk.path)
        disk.device = None
        process.send_signal(signal.SIGCONT)
        logs(lab, "so are all others")
    with schedule(node, vault):
        logs(lab, "has vanished")
        lab.within(40, "the backup is overdue", lambda: history(node)["overdue"])
        assert "overdue: " in node.run("doctor", "--endpoint", f"http://{node.s3}").stdout
        assert not list(disk.path.iterdir())
        disk.mount()
        backs_up(lab, node)
    disk.unmount()
    done = node.run("backup", str(vault))
    assert done.returncode == 3 and "has vanished" in done.stderr and not list(disk.path.iterdir()), done


@case(quick=False)
def backup_onto_the_wrong_disk_is_refused_or_warns(lab: Lab) -> None:
    lab.use_small_reserves()
    node = lab.member()
    shared, other = (lab.disk(node, 256).path for _ in range(2))
    node.options += ["--drives", f"{shared}/drive,{node.root}/drive"]
    form_store(node)
    (node.root / "usb").mkdir()
    for vault, (code, message) in {
        node.root / "drive/vault": (2, "is inside"),
        shared / "vault": (0, "same drive"),
        node.root / "usb/vault": (0, "no disk is mounted"),
        node.root / "mnt/usb/vault": (3, "does not exist"),
    }.items():
        done = node.run("backup", str(vault))
        assert done.returncode == code and message in done.stderr, done
    assert node.run("backup", str(other / "vault")).stderr == ""
    assert node.run("backup", str(other / "missing/vault"), "--every", "1d", "--once").returncode == 3
    assert not (other / "missing").exists()


@case(quick=False)
def full_destination_keeps_its_backups_and_recovers(lab: Lab) -> None:
    node = store(lab)
    disk = lab.disk(node, 64)
    node.command("backup", str(disk.path))
    filler = disk.fill(leave=MIB)
    node.require("PUT", "/data/b", os.urandom(4 * MIB))
    with schedule(node, disk.path):
        logs(lab, "No space left")
        assert history(node)["destinations"][0]["failed"]
        node.command("backup", str(disk.path), "--verify")
        filler.unlink()
        logs(lab, "deleted")
    assert node.command("backup", str(disk.path), "--verify")["bytes"] >= 5 * MIB


@case(quick=False)
def schedule_survives_kills_of_itself_and_the_server(lab: Lab) -> None:
    node, vault = store(lab), lab.home / "vault"
    with schedule(node, vault) as process:
        pause_while_copying(process, vault)
        node.kill()
        node.start()
        process.send_signal(signal.SIGCONT)
        logs(lab, "retrying")
        logs(lab, "deleted")
        pause_while_copying(process, vault)
    lab.within(40, "the killed schedule is overdue", lambda: history(node)["overdue"])
    node.kill()
    with schedule(node, vault, "--verify-every", "1s") as process:
        logs(lab, "cannot reach")
        node.start()
        logs(lab, "verified")
        process.terminate()
        assert process.wait(60) == 0


@case(quick=False)
def restarts_do_not_push_out_older_backups(lab: Lab) -> None:
    node = store(lab)
    for expected in "verified", "the next backup is due":
        with schedule(node, "vault", every="1h"):
            logs(lab, expected)
    assert len(node.command("backup", "vault", "--list")) == 1


@case(quick=False)
def schedule_outlasts_an_outage_of_its_bucket(lab: Lab) -> None:
    node, other = store(lab), store(lab)
    node.environment |= {"MINIKV_BACKUP_ACCESS_KEY": ACCESS, "MINIKV_BACKUP_SECRET_KEY": SECRET, "MINIKV_OUTBOUND_ATTEMPTS": "2"}
    with schedule(node, "s3://data/vault", "--store-endpoint", f"http://{other.s3}", "--allow-unencrypted"):
        logs(lab, "verified")
        other.kill()
        logs(lab, "retrying")
        other.start()
        logs(lab, "deleted")
    assert SECRET not in json.dumps(history(node))
    node.command("backup", f"http://{other.s3}/data/vault/", "--forget")
    assert history(node)["destinations"] == []


@case(quick=False)
def record_is_shared_by_all_nodes_but_not_with_a_restored_store(lab: Lab) -> None:
    nodes, copy, vault = lab.cluster(3), lab.member(), str(lab.home / "vault")
    names = [node.command("backup", vault)["name"] for node in nodes[:2]]
    nodes.pop(1).kill()
    assert all(history(node)["last_backup"]["name"] == names[1] for node in nodes)
    execute(lab.binary, "restore", vault, "--data-dir", copy.root / "data")
    copy.start()
    assert "another store" in copy.run("backup", vault, "--verify").stderr
    assert history(copy)["destinations"] == []
    assert copy.command("backup", vault, "--every", "1d", "--once")["name"] == history(copy)["last_backup"]["name"]


@case(quick=False)
def newer_store_is_refused_and_released(lab: Lab) -> None:
    requests = []

    class NewerServer(BaseHTTPRequestHandler):
        def respond(self) -> None:
            requests.append(f"{self.command} {self.path}")
            self.send_response(404 if self.command == "GET" else 200)
            self.end_headers()
            self.wfile.write(b'{"id": "7", "paused_ms": 0, "store": {"cluster": "0", "cluster_version": 999, "groups": []}}')

        do_GET = do_POST = do_DELETE = respond

    node = lab.node()
    with HTTPServer(("127.0.0.1", int(node.http.rpartition(":")[2])), NewerServer) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        done = node.run("backup", "vault")
        server.shutdown()
    assert done.returncode == 5 and "cluster version 999" in done.stderr, done
    assert requests[-1] == "DELETE /admin/v1/backups/7" and not (lab.home / "vault").exists()
