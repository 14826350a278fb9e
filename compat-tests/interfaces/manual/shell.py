"""Reads shell blocks from the manual, and runs them as a reader would type them.

Always true:
* the manual's paths, addresses and ports are mapped to a temporary directory and to free loopback ports;
* every command must succeed, and every process ends with its sandbox.

Elsewhere: which blocks run, and what they must achieve (examples.py).
"""

import os
import re
import subprocess
import sys
import textwrap
from contextlib import ExitStack
from pathlib import Path

from harness import Process, free_port, until

DOCS = Path(__file__).resolve().parents[3] / "docs"
MACHINES, PORTS_PER_MACHINE = 4, 10
TIMEOUT = 60
SHELL = "sh|bash|shell|console|"
# The blocks that have run, each with its page.
RAN: set[tuple[str, str]] = set()


def blocks(page: str, languages: str = SHELL) -> list[str]:
    fenced = re.findall(r"^ *```(\w*)[^\n]*\n(.*?)^ *```", (DOCS / page).read_text(encoding="utf-8"), re.DOTALL | re.MULTILINE)
    return [textwrap.dedent(text) for language, text in fenced if re.fullmatch(languages, language)]


def block(page: str, marker: str, languages: str = SHELL) -> str:
    found = [text for text in blocks(page, languages) if marker in text]
    assert len(found) == 1, f"{len(found)} blocks of {page} contain {marker!r}"
    return found[0]


class Machine:
    """The manual's machine 10.0.0.NUMBER: a working directory, a shell's variables, and servers."""

    def __init__(self, stack: ExitStack, sandbox: Path, first_port: int, number: int) -> None:
        self.first_port, self.number, self.stack = first_port, number, stack
        self.home = sandbox / str(number)
        self.processes: list[Process] = []
        # Placeholders that a reader fills in.
        self.values: dict[str, str] = {}
        self.variables = {
            "HOME": str(self.home),
            "PATH": f"{sandbox}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        for directory in [".aws", *(f"mnt/d{drive}" for drive in range(1, 8))]:
            (self.home / directory).mkdir(parents=True)
        # An example that sets no endpoint must not reach AWS.
        self.write(".aws/config", f"[default]\nendpoint_url = http://{self.address(0)}\n")
        self.write("README.md", "hello\n")
        stack.callback(self.stop)

    def port(self, offset: int, number: int = 0) -> int:
        return self.first_port + ((number or self.number) - 1) * PORTS_PER_MACHINE + offset

    def address(self, offset: int, number: int = 0) -> str:
        """What replaces the port 9000 + offset."""
        return f"127.0.0.1:{self.port(offset, number)}"

    def write(self, name: str, text: str) -> None:
        (self.home / name).write_text(text, encoding="utf-8")

    def localize(self, text: str) -> str:
        text = re.sub(r"""(?<=[ '"])(?=/(mnt|ssd|srv|data|etc|var)\b)""", str(self.home), text)
        for placeholder, value in self.values.items():
            text = text.replace(placeholder, value)
        return re.sub(r"(?:10\.0\.0\.(\d)|127\.0\.0\.1|localhost|(?<= )):900(\d)", lambda match: self.address(int(match[2]), int(match[1] or 0)), text)

    def follow(self, page: str, *markers: str, wait: bool = True) -> str:
        """Runs the block that contains each marker, or else all blocks of the page."""
        output = ""
        for text in [block(page, marker) for marker in markers] or blocks(page):
            RAN.add((page, text))
            for command in filter(None, text.replace("\\\n", "").splitlines()):
                if re.match(r"(\w+=\S+ )*minikv (server|dev-cluster)\b", command):
                    self.start(command, wait)
                elif command.startswith("minikv restore --follow"):
                    self.start(command, wait=False)
                else:
                    output += self.run(command.removeprefix("sudo "))
        return output

    def attempt(self, command: str) -> subprocess.CompletedProcess[str]:
        # eval would hide the exit code of the command whose output it reads.
        command = re.sub(r'eval "(\$\(.*?\))"', r'output=\1 && eval "$output"', self.localize(command))
        line = ["bash", "-aeuo", "pipefail", "-c", f"trap 'env -0 > ~/.variables' EXIT\n{command}"]
        done = subprocess.run(line, cwd=self.home, env=self.variables, input="", capture_output=True, text=True, timeout=TIMEOUT, check=False)
        self.variables = dict(item.split("=", 1) for item in (self.home / ".variables").read_text().split("\0") if item)
        return done

    def run(self, command: str) -> str:
        done = self.attempt(command)
        assert done.returncode == 0, f"exit code {done.returncode} from: {command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def wait_for(self, command: str) -> None:
        def succeeds() -> bool:
            for process in self.processes:
                process.assert_running()
            return self.attempt(command).returncode == 0

        until(f"this succeeds: {command}", succeeds, TIMEOUT)

    def start(self, command: str = "minikv server", wait: bool = True) -> None:
        """Runs a command in another terminal."""
        defaults = {f"MINIKV_{name}_ADDR": self.address(offset) for offset, name in enumerate(["S3", "HTTP", "RPC"])}
        command = self.localize(command).replace("dev-cluster", f"dev-cluster --base-port {self.port(0)}")
        self.processes.append(Process(["bash", "-c", f"exec env {command}"], self.home / "server.log", defaults | self.variables, self.home, grace=TIMEOUT))
        if wait:
            self.wait_for("curl -sf http://localhost:9001/readyz || curl -sfk https://localhost:9001/readyz")
        if "dev-cluster" in command:
            self.wait_for("grep -q 'minikv env' server.log")

    def stop(self) -> None:
        while self.processes:
            self.processes.pop().close()


def machines(stack: ExitStack, sandbox: Path, binary: Path) -> list[Machine]:
    first_port = free_port(MACHINES * PORTS_PER_MACHINE)
    (sandbox / "bin").mkdir()
    (sandbox / "bin/minikv").symlink_to(binary)
    return [Machine(stack, sandbox, first_port, number + 1) for number in range(MACHINES)]
