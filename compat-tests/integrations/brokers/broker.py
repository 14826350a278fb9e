"""What the tests need from a broker. Each one keeps its files in `home`, which also has the certificates, and listens only on loopback."""

import os
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness import Process, free_port, is_listening

HOST, USER, PASSWORD = "127.0.0.1", "events", "canary-password"
LOGIN = {"username": USER, "password": PASSWORD}
MAX_MESSAGE_BYTES = 4096
# A message's `body`, and what else the broker tells a consumer.
Message = dict[str, Any]
# A URL, options, and a pattern for the error of `target test`, if it must fail.
Case = tuple[str, dict[str, str], str | None]


def make_certificates(home: Path) -> None:
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    leaf = f"-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{HOST}"
    for name, subject, more in ("ca", "ca", ""), ("server", "server", leaf), ("client", USER, leaf):
        subprocess.run(f"{request} -keyout {name}.key -out {name}.crt -subj /CN={subject} {more}".split(), cwd=home, check=True, capture_output=True)


class Broker(ABC):
    kind: str
    tls_scheme: str
    # Whether acknowledged messages survive `kill -9`.
    is_durable = True
    # Whether a consumer can get every message after an outage.
    keeps_all = True
    # Whether it says so when a message exceeds MAX_MESSAGE_BYTES.
    limits_size = True
    daemon: Process

    def __init__(self, home: Path, cleanup: ExitStack) -> None:
        self.home, self.cleanup, self.port, self.tls_port = home, cleanup, free_port(), free_port()
        self.address = f"{HOST}:{self.port}"
        self.url, self.tls_url = f"{self.kind}://{self.address}", f"{self.tls_scheme}://{HOST}:{self.tls_port}"
        files = {"ca": "ca.crt", "client-cert": "client.crt", "client-key": "client.key"}
        self.tls = {option: (home / name).read_text() for option, name in files.items()}

    def spawn(self, line: list[str], port: int, variables: dict[str, str] | None = None) -> Process:
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.home), "LANG": "C.UTF-8", **(variables or {})}
        process = Process(line, self.home / f"{Path(line[0]).name}.log", environment, self.home)
        return self.cleanup.enter_context(process).ready_when(lambda: is_listening(port))

    def write(self, name: str, text: str) -> str:
        (self.home / name).write_text("".join(line.strip() + "\n" for line in text.splitlines()))
        return str(self.home / name)

    @abstractmethod
    def start(self) -> None:
        """Starts or restarts the broker, with a destination named `events`. The TLS port requires a client certificate."""

    @abstractmethod
    def variables(self) -> dict[str, str]:
        """MinIO's variables, without their prefix and suffix."""

    @abstractmethod
    def options(self) -> dict[str, str]:
        """The options of `target add`."""

    @abstractmethod
    def receive(self) -> list[Message]:
        """Some of the messages that have not been returned yet."""

    def cases(self) -> Iterator[Case]:
        options = self.options()
        yield self.url, options, None
        yield self.url, options | {"password": "canary-wrong"}, "auth|refused|pass"
        yield self.tls_url, options | self.tls, None
        yield self.tls_url, options | self.tls | {"ca": ""}, "certificate"
        yield self.tls_url, options | self.tls | {"ca": "", "tls-skip-verify": "true"}, None
        yield self.tls_url, options | {"ca": self.tls["ca"]}, "."
