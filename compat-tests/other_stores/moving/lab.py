"""MinIO and minikv on the same four disks, and the command that moves the objects between them."""

import base64
import hmac
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import boto3  # type: ignore[import-untyped]
import requests
from botocore.config import Config  # type: ignore[import-untyped]

from faults.accidents.disk import Disk
from harness import HOST, Process, Server, free_port, start_minio, until
from other_stores.moving.proxy import Proxy, Rule

KEY, SECRET = "root-user", "root-password-4711"
DELETING = ["--delete-source", "--yes"]


def client(url: str, key: str = KEY, secret: str = SECRET, **options: Any) -> Any:
    """It does not repeat requests."""
    config = Config(retries={"total_max_attempts": 1}, signature_version="s3v4", max_pool_connections=32)
    return boto3.session.Session(key, secret, region_name="us-east-1").client("s3", endpoint_url=url, config=config, **options)


def history(s3: Any, bucket: str) -> list[tuple[str, str, Any, str | None]]:
    """The key, ID, time and ETag of each version."""
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket)
    lines = (line for page in pages for kind in ["Versions", "DeleteMarkers"] for line in page.get(kind, []))
    return sorted((line["Key"], line["VersionId"], line["LastModified"], line.get("ETag")) for line in lines)


def move_pass(age_seconds: int = 0, **fields: Any) -> dict[str, str]:
    """The header with which the command would have sent a request that long ago."""

    def mac(key: bytes, *parts: bytes) -> bytes:
        return hmac.digest(key, b"".join(len(part).to_bytes(8, "little") + part for part in parts), "sha256")

    issued = int((time.time() - age_seconds) * 1000).to_bytes(8, "little")
    tag = mac(mac(SECRET.encode(), b"minikv continuation tokens"), b"move", bytes(8), b"", b"", issued)
    token = base64.urlsafe_b64encode(b"\1" + tag[:16] + issued).decode().rstrip("=")
    return {"x-minikv-move": json.dumps({"token": token, "moved": [], "is_probe": False, "omits_entries": False} | fields)}


class Lab:
    """MinIO is already on its private port, and applications use `address`."""

    def __init__(self, stack: ExitStack, binary: str, home: Path, disk_mib: int, nodes: int) -> None:
        self.binary, self.home, self.stack = binary, home, stack
        self.disks = [Disk(home / f"d{number}.img", home / f"d{number}", disk_mib, "ext4") for number in range(1, 5) if disk_mib]
        for disk in self.disks:
            disk.mount()
            stack.callback(disk.unmount)
        for number in range(1, 5):
            (home / f"d{number}").mkdir(exist_ok=True)
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home), "MINIO_CI_CD": "1"}
        for prefix in ["MINIKV_ROOT", "MINIKV_FROM"]:
            self.environment |= {f"{prefix}_ACCESS_KEY": KEY, f"{prefix}_SECRET_KEY": SECRET}
        self.environment |= {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET}
        self.source, self.address = f"{HOST}:{free_port()}", f"{HOST}:{free_port()}"
        self.server = Server(binary, home, "minikv", {name: value for name, value in self.environment.items() if not name.startswith("MINIO")})
        self.nodes = [Server(binary, home, f"node-{number}", self.server.environment) for number in range(nodes)]
        self.arguments = {self.server: [f"{home}/d{{1...4}}/.minikv"]}
        self.from_address = self.source
        self.mover: Process | None = None
        self.start_minio()
        stack.callback(self.kill_all)
        self.old, self.front, self.new = (client(f"http://{address}") for address in [self.source, self.address, self.server.s3])

    def start_minio(self) -> None:
        self.minio = start_minio(self.home / "d{1...4}", self.source, self.environment)

    def start_minikv(self) -> None:
        """Starts the servers that are not running. With `nodes`, `server` is their gateway."""
        if self.nodes and not self.nodes[0].process:
            self.form_cluster()
        for server in [*self.nodes, self.server]:
            if not server.is_running():
                server.launch(*self.arguments[server])
        for server in [*self.nodes, self.server]:
            server.wait_until_ready()

    def form_cluster(self) -> None:
        first = self.nodes[0]
        for node in self.nodes:
            self.arguments[node] = [f"{self.home}/d{{1...4}}/.{node.name}", "--advertise-addr", node.rpc, "--zone", node.name]
            joining = [] if node is first else [f"--join={first.command('cluster', 'token')['token']}@{first.rpc}"]
            node.start(*self.arguments[node], *joining)
        until("each group has three members", lambda: all(it["settled"] and len(it["members"]) == 3 for it in first.command("cluster", "status")["groups"]))
        token = first.command("cluster", "token", "--role", "gateway")["token"]
        self.arguments[self.server] = ["--role", "gateway", f"--join={token}@{','.join(node.rpc for node in self.nodes)}"]

    def intercept(self, rule: Rule = lambda *_: None) -> Proxy:
        """Later moves reach MinIO through a proxy."""
        proxy = self.stack.enter_context(Proxy(self.source, rule))
        self.stack.callback(proxy.shutdown)
        self.from_address = proxy.address
        return proxy

    def swap_minio(self) -> None:
        """Restarts MinIO on empty disks, or again on its own."""
        self.minio.kill()
        for path in [disk / folder for disk in self.home.glob("d?") for folder in [".minio.sys", "box"]]:
            aside = self.home / f"{path.parent.name}-{path.name}"
            for old, new in [(path, self.home / "swap"), (aside, path), (self.home / "swap", aside)]:
                if old.exists():
                    old.rename(new)
        self.start_minio()

    def list_records(self, age_seconds: int = 0) -> requests.Response:
        call = {"put": [], "delete": [], "get": [], "list": ["", ""]}
        return requests.post(f"http://{self.server.s3}/_minikv/move", headers=move_pass(age_seconds), json=call, timeout=30)

    def empty_trash(self) -> None:
        """MinIO does this itself, but first five minutes after each start, whatever its interval is."""
        for entry in self.home.glob("d?/.minio.sys/tmp/.trash/*"):
            shutil.rmtree(entry, ignore_errors=True)

    def kill_all(self) -> None:
        for process in [self.mover, self.server, *self.nodes, self.minio]:
            if process:
                process.kill()

    def import_line(self, *arguments: str) -> list[str]:
        servers = ["--from", f"http://{self.from_address}", "--endpoint", f"http://{self.server.s3}", "--http-endpoint", f"http://{self.server.http}"]
        return [self.binary, "import", *servers, *arguments]

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """For a move that ends by itself."""
        line = self.import_line("--move", "--listen", self.address, *arguments)
        return subprocess.run(line, env=self.server.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=120)

    def launch_move(self, *arguments: str) -> Process:
        if self.mover:
            self.mover.kill()
        (self.home / "move.log").unlink(missing_ok=True)
        self.mover = Process(self.import_line("--json", "--move", "--listen", self.address, *arguments), self.home / "move.log", self.server.environment)
        return self.mover

    def start_move(self, *arguments: str) -> None:
        self.launch_move(*arguments).ready_when(lambda: "Serving clients" in self.output(), interval=0.02)

    def output(self) -> str:
        return (self.home / "move.log").read_text()

    def result(self) -> dict[str, Any] | None:
        lines = [line for line in self.output().splitlines(keepends=True) if '"type":"finished"' in line and line.endswith("\n")]
        return dict(json.loads(lines[0])) if lines else None

    def finished(self, seconds: float = 120) -> dict[str, Any]:
        assert self.mover

        def has_ended() -> bool:
            if self.disks:
                self.empty_trash()
            return bool(self.result()) or "still being served" in self.output()

        self.mover.ready_when(has_ended, seconds, 0.05)
        result = self.result()
        assert result, self.output()
        return result

    def given_up(self) -> str:
        until("the command has ended its work", lambda: self.result() or "still being served" in self.output(), 60)
        assert not self.result(), self.output()
        return self.output()

    def stop_move(self) -> int:
        assert self.mover
        self.mover.terminate()
        return self.mover.wait(30)

    def mc(self, *arguments: str) -> None:
        """MinIO's alias is `old`."""
        environment = self.environment | {"MC_HOST_old": f"http://{KEY}:{SECRET}@{self.source}"}
        until("mc succeeds", lambda: subprocess.run(["mc", *arguments], cwd=self.home, env=environment, stdout=subprocess.DEVNULL, check=False).returncode == 0, 10)


@contextmanager
def started(binary: str, disk_mib: int = 0, nodes: int = 0) -> Iterator[Lab]:
    """With `disk_mib`, the disks are loop devices, which needs root."""
    with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
        yield Lab(stack, binary, Path(home), disk_mib, nodes)
