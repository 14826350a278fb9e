"""MinIO and minikv on the same four disks, and the command that moves the objects between them."""

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import boto3  # type: ignore[import-untyped]
from botocore.config import Config  # type: ignore[import-untyped]

from faults.accidents.disk import Disk
from harness import HOST, Process, Server, free_port, start_minio, until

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


class Lab:
    """MinIO is already on its private port, and applications use `address`."""

    def __init__(self, stack: ExitStack, binary: str, home: Path, disk_mib: int) -> None:
        self.binary, self.home = binary, home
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
        self.mover: Process | None = None
        self.start_minio()
        stack.callback(self.kill_all)
        self.old, self.front, self.new = (client(f"http://{address}") for address in [self.source, self.address, self.server.s3])

    def start_minio(self) -> None:
        self.minio = start_minio(self.home / "d{1...4}", self.source, self.environment)

    def start_minikv(self) -> None:
        self.server.start(f"{self.home}/d{{1...4}}/.minikv")

    def empty_trash(self) -> None:
        """MinIO does this itself, but first five minutes after each start, whatever its interval is."""
        for entry in self.home.glob("d?/.minio.sys/tmp/.trash/*"):
            shutil.rmtree(entry, ignore_errors=True)

    def kill_all(self) -> None:
        for process in [self.mover, self.server, self.minio]:
            if process:
                process.kill()

    def import_line(self, *arguments: str) -> list[str]:
        servers = ["--from", f"http://{self.source}", "--endpoint", f"http://{self.server.s3}", "--http-endpoint", f"http://{self.server.http}"]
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

    def stop_move(self) -> int:
        assert self.mover
        self.mover.terminate()
        return self.mover.wait(30)

    def mc(self, *arguments: str) -> None:
        """MinIO's alias is `old`."""
        environment = self.environment | {"MC_HOST_old": f"http://{KEY}:{SECRET}@{self.source}"}
        until("mc succeeds", lambda: subprocess.run(["mc", *arguments], cwd=self.home, env=environment, stdout=subprocess.DEVNULL, check=False).returncode == 0, 10)


@contextmanager
def started(binary: str, disk_mib: int = 0) -> Iterator[Lab]:
    """With `disk_mib`, the disks are loop devices, which needs root."""
    with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
        yield Lab(stack, binary, Path(home), disk_mib)
