"""What the tests need from a broker. Each one keeps its files in `home`, which also has the certificates, and listens only on loopback."""

import os
import signal
import socket
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness import free_ports, until

HOST, USER, PASSWORD = "127.0.0.1", "events", "canary-password"
PORTS = free_ports()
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


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


class Daemon:
    """A process group that runs until it is killed."""

    def __init__(self, home: Path, line: list[str], port: int, variables: dict[str, str] | None = None) -> None:
        log = home / f"{Path(line[0]).name}.log"
        environment = {"PATH": os.environ["PATH"], "HOME": str(home), "LANG": "C.UTF-8", **(variables or {})}
        with log.open("ab") as output:
            self.process = subprocess.Popen(line, cwd=home, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)
        try:
            until(f"{line[0]} listens", lambda: self.process.poll() is not None or listens(port))
            assert self.process.poll() is None, log.read_text()[-2000:]
        except BaseException:
            self.close()
            raise

    def freeze(self) -> None:
        os.killpg(self.process.pid, signal.SIGSTOP)

    def close(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()


class Broker(ABC):
    kind: str
    tls_scheme: str
    # Whether acknowledged messages survive `kill -9`.
    is_durable = True
    # Whether a consumer can get every message after an outage.
    keeps_all = True
    # Whether it says so when a message exceeds MAX_MESSAGE_BYTES.
    limits_size = True
    daemon: Daemon

    def __init__(self, home: Path, cleanup: ExitStack) -> None:
        self.home, self.cleanup, self.port, self.tls_port = home, cleanup, next(PORTS), next(PORTS)
        self.address = f"{HOST}:{self.port}"
        self.url, self.tls_url = f"{self.kind}://{self.address}", f"{self.tls_scheme}://{HOST}:{self.tls_port}"
        files = {"ca": "ca.crt", "client-cert": "client.crt", "client-key": "client.key"}
        self.tls = {option: (home / name).read_text() for option, name in files.items()}

    def spawn(self, line: list[str], port: int, variables: dict[str, str] | None = None) -> Daemon:
        daemon = Daemon(self.home, line, port, variables)
        self.cleanup.callback(daemon.close)
        return daemon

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
