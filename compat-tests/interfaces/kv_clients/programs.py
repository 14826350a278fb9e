"""Installs the clients as a user would, and runs programs that use them.

Elsewhere: the calls that a `Driver` understands (`driver.py`, `driver.ts`).
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness import Process

HERE = Path(__file__).resolve().parent
CLIENTS = HERE.parents[2] / "clients"
SUFFIXES = {"python": "py", "typescript": "ts"}
PROJECT_VARIABLE = "MINIKV_TEST_CLIENTS_PROJECT"
PATIENCE = 120


def copy_clients(home: Path) -> None:
    shutil.copytree(CLIENTS, home / "clients", ignore=shutil.ignore_patterns("node_modules"))


def install(project: Path) -> None:
    """Makes a project with copies of both packages. The manual's test installs them with the commands of the guide."""
    copy_clients(project)
    (project / "package.json").write_text('{"type": "module"}')
    subprocess.run([sys.executable, "-m", "pip", "install", "-qq", "--target", ".", "./clients/python"], cwd=project, check=True)
    subprocess.run(["npm", "install", "--silent", "--no-audit", "--install-links", "./clients/typescript"], cwd=project, check=True)
    shutil.rmtree(project / "clients")
    for path in [*CLIENTS.glob("*/examples/*.*"), *HERE.glob("driver.*")]:
        shutil.copy(path, project)
    os.environ[PROJECT_VARIABLE] = str(project)


class Program:
    """A program of the installed project. Its output is kept across restarts."""

    def __init__(self, cleanup: ExitStack, home: Path, language: str, name: str, environment: Mapping[str, str], *arguments: str) -> None:
        self.name, self.environment, self.kills = f"{name}.{SUFFIXES[language]}", environment, 0
        descriptor, base = tempfile.mkstemp(prefix=f"{self.name}-", suffix=".log", dir=home)
        self.output = cleanup.enter_context(os.fdopen(descriptor, "rb"))
        self.log, fifo = Path(base).with_suffix(".errors.log"), Path(base).with_suffix(".input")
        os.mkfifo(fifo)
        self.input = cleanup.enter_context(os.fdopen(os.open(fifo, os.O_RDWR), "w", encoding="utf-8"))
        program = [sys.executable if language == "python" else "node", f"{os.environ[PROJECT_VARIABLE]}/{self.name}", *arguments]
        self.line = ["sh", "-c", f'exec "$@" <"{fifo}" >>"{base}"', "sh", *program]
        self.complete_lines: list[str] = []
        self.partial_line, self.reading = b"", threading.Lock()
        self.start()
        cleanup.callback(lambda: self.process.kill())  # a restart replaces the process

    def start(self) -> None:
        self.process = Process(self.line, self.log, self.environment)

    def kill(self) -> None:
        self.process.assert_running()
        self.process.kill()
        self.kills += 1

    def thaw(self) -> None:
        self.process.send_signal(signal.SIGCONT)

    def send(self, line: str) -> None:
        print(line, file=self.input, flush=True)

    def lines(self) -> list[str]:
        with self.reading:
            *complete, self.partial_line = (self.partial_line + self.output.read()).split(b"\n")
            self.complete_lines += map(bytes.decode, complete)
            return self.complete_lines

    def wait_for_lines(self, count: int) -> None:
        self.process.ready_when(lambda: len(self.lines()) >= count, PATIENCE, 0.01)


class CallFailed(Exception):
    """The arguments are the class of the client's error, its code and its message."""


class Driver(Program):
    """Makes calls with one client. Values are hexadecimal."""

    def __init__(self, cleanup: ExitStack, home: Path, language: str, environment: Mapping[str, str]) -> None:
        super().__init__(cleanup, home, language, "driver", environment)
        self.calls = 0

    def skip_an_hour(self) -> None:
        self.process.send_signal(signal.SIGUSR2)

    def begin(self, call: str, **arguments: object) -> None:
        self.calls += 1
        self.send(json.dumps({"call": call, **arguments}))

    def finish(self) -> Any:
        self.wait_for_lines(self.calls)
        reply = json.loads(self.lines()[self.calls - 1])
        if "error" in reply:
            raise CallFailed(*reply["error"])
        return reply.get("result")

    def __call__(self, call: str, **arguments: object) -> Any:
        self.begin(call, **arguments)
        return self.finish()

    def finish_with_error(self) -> tuple[str, ...]:
        """The class, code and message of the error that the call must raise."""
        try:
            result = self.finish()
        except CallFailed as error:
            return error.args
        raise AssertionError(f"call {self.calls} returned {result}")

    def failure(self, call: str, **arguments: object) -> tuple[str, ...]:
        self.begin(call, **arguments)
        return self.finish_with_error()[:2]
