"""A minikv server on one of the hosts, with clients on the same host.

Elsewhere: the process and the command line (`harness`), creating and cleaning up (`lab`).
"""

import json
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from harness import Server

from .client import Client
from .network import Host

S3_PORT, HTTP_PORT, RPC_PORT = 9000, 9001, 9002


class Node(Server):
    def __init__(self, binary: str, home: Path, host: Host, environment: dict[str, str], options: list[str]) -> None:
        # Nodes join in the order of their hosts.
        self.id = host.number + 1
        super().__init__(binary, home, f"node-{self.id}", environment, S3_PORT, host.address)
        self.host, self.options = host, options
        self.client, self.admin = Client(host, self.s3), Client(host, self.http, "minikv")

    def launch(self, *arguments: str, wrapper: Sequence[str] = ()) -> None:
        self.client.disconnect()
        self.admin.disconnect()
        with self.host.entered():
            super().launch(*self.options, *arguments, wrapper=wrapper)

    def wait_until_ready(self, seconds: float = 90, interval: float = 0.1) -> None:
        super().wait_until_ready(seconds, interval)

    def is_ready(self) -> bool:
        with self.host.entered():
            return super().is_ready()

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        with self.host.entered():
            return super().run(*arguments)

    def invitation(self) -> str:
        done = self.run("cluster", "token", "--join-only")
        assert done.returncode == 0, f"minikv cluster token: {done.stderr}"
        return f"--join={done.stdout.strip()}"

    def summary(self) -> str:
        """The first paragraph of `minikv status`."""
        done = self.run("status")
        return (done.stdout + done.stderr).split("\n\n")[0]

    def summary_names(self, other: Node) -> bool:
        return f"node {other.id}" in self.summary().lower()

    def groups(self) -> list[Any]:
        """Empty if the node cannot report them."""
        reply = self.admin.request("GET", "/admin/v1/cluster?partial=true")
        return list(json.loads(reply.body)["groups"]) if reply.ok else []

    def leaders(self) -> list[int | None]:
        """The ID of each group's leader."""
        return [group.get("leader") for group in self.groups()]

    def missing_copies(self) -> int:
        return sum(sum(group.get("missing_copies", {}).values()) for group in self.groups())

    def metric(self, name: str) -> float:
        """The sum over all labels."""
        metrics = self.admin.require("GET", "/metrics").body.decode()
        return sum(map(float, re.findall(rf"^minikv_{name}(?:{{.*}})? (\S+)", metrics, re.MULTILINE)))
