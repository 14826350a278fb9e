"""A standby on a machine of its own: its follower, and the server that starts there after a promotion."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from .lab import Lab
from .node import Node


class Standby:
    def __init__(self, lab: Lab, primary: Node) -> None:
        self.node = lab.node()
        self.dir = self.node.root / "data"
        self.node.options = ["--data-dir", str(self.dir)]
        self.follow = ["restore", "--follow", f"http://{primary.http}", "--name", self.node.name]

    def line(self, *arguments: str) -> list[str]:
        return [*(self.node.cgroup.wrapper if self.node.cgroup else []), self.node.binary, *arguments, *self.node.options]

    def run(self, *arguments: str, code: int = 0) -> str:
        """Returns standard output, or the error if `code` is not 0."""
        done = subprocess.run(self.line(*arguments), env=self.node.environment, input="", capture_output=True, text=True, check=False, timeout=900)
        assert done.returncode == code, done
        return done.stderr if code else done.stdout

    @contextmanager
    def running(self, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        """Kills the command at the end of the block."""
        with self.node.log.open("ab") as log, subprocess.Popen(self.line(*arguments), env=self.node.environment, stdout=log, stderr=log) as process:
            try:
                yield process
            finally:
                process.kill()

    def update(self, code: int = 0) -> str:
        return self.run(*self.follow, "--once", code=code)

    def status(self) -> Any:
        return json.loads(self.run("status", "--json"))["standby"]

    def take_over(self) -> Node:
        self.run("restore", "--promote", "--yes")
        self.node.start()
        self.node.insist("verify", "--deep", seconds=0)
        return self.node
