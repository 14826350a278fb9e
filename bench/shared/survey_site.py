"""The servers of one scenario of `survey.py`, and the measurement of one call or command.

```text
  client ── relays ── gateway ── relay, 5 ms while a call is measured ── node
  client ── relays ──────────────────────────────────────────────────── node
```
Always true: a scenario prepares its data on the node directly, and that work is not counted.
"""

import json
import re
import resource
import shlex
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing, suppress
from dataclasses import astuple, dataclass
from http.client import HTTPConnection
from math import nan
from queue import SimpleQueue
from typing import Any, Self
from urllib.parse import urlencode

from faults.accidents.client import ROOT, Response, sign
from faults.accidents.cost import cpu_ms
from faults.accidents.lab import Lab, form_store
from harness import HOST, OPENER, free_port, until

from shared.operations_store import Body, Peers, exchange

ROUND_TRIP_SECONDS = 0.005
FORM, JSON = "application/x-www-form-urlencoded", "application/json"


class Relay:
    """Forwards connections to an address, and counts what passes.

    `round_trips` is the longest chain of messages in which each was sent after the response to the previous one. Messages that are
    on their way together count once, so it measures waiting. The gateway's background requests add about one per second.
    """

    def __init__(self, to: str) -> None:
        self.to, self.delay = (HOST, int(to.split(":")[1])), 0.0
        self.bytes = self.requests = self.round_trips = self.delivered = 0
        self.lock = threading.Lock()
        port = free_port()
        self.listener, self.address = socket.create_server((HOST, port), backlog=512), f"{HOST}:{port}"
        threading.Thread(target=self.accept, daemon=True).start()

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=[self.listener.accept()[0]], daemon=True).start()

    def serve(self, near: socket.socket) -> None:
        queue: SimpleQueue[tuple[float, int, bytes]] = SimpleQueue()
        with suppress(OSError), near, socket.create_connection(self.to) as far:
            for end in near, far:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.receive, args=[near, queue], daemon=True).start()
            threading.Thread(target=self.deliver, args=[queue, far], daemon=True).start()
            with suppress(OSError):
                while data := far.recv(1 << 18):
                    with self.lock:
                        self.bytes, self.round_trips = self.bytes + len(data), self.delivered
                    near.sendall(data)
            near.shutdown(socket.SHUT_RDWR)

    def receive(self, near: socket.socket, queue: SimpleQueue[tuple[float, int, bytes]]) -> None:
        with suppress(OSError):
            while data := near.recv(1 << 18):
                with self.lock:
                    self.bytes += len(data)
                    self.requests += data.count(b" HTTP/1.1\r\n")
                queue.put((time.monotonic() + self.delay, self.round_trips + 1, data))
        queue.put((0, 0, b""))

    def deliver(self, queue: SimpleQueue[tuple[float, int, bytes]], far: socket.socket) -> None:
        with suppress(OSError):
            while (message := queue.get())[2]:
                due, depth, data = message
                time.sleep(max(0, due - time.monotonic()))
                with self.lock:
                    self.delivered = max(self.delivered, depth)
                far.sendall(data)
            far.shutdown(socket.SHUT_RDWR)


@dataclass(frozen=True)
class Work:
    """`round_trips` are those from the gateway to the node. `bytes` were sent over any link, or written to the log."""

    requests: float
    round_trips: float
    fsyncs: float
    bytes: float
    cpu_ms: float
    ms: float

    def __sub__(self, earlier: Self) -> Self:
        return type(self)(*(now - then for now, then in zip(astuple(self), astuple(earlier), strict=True)))


class LeftToNodes(Exception):
    """A gateway does not serve this request."""


class Site:
    """A new store with the bucket `data`. `size` is the scenario's number of items."""

    def __init__(self, lab: Lab, cleanup: ExitStack, peers: Peers, size: int, has_gateway: bool, drives: int) -> None:
        self.lab, self.peers, self.size = lab, peers, size
        self.results: dict[str, Work] = {}
        self.node = self.front = lab.member(drives)
        cleanup.callback(self.node.kill)
        self.link = cleanup.enter_context(closing(Relay(self.node.rpc)))
        self.node.options[self.node.options.index(self.node.rpc)] = self.link.address
        form_store(self.node)
        if has_gateway:
            self.front = lab.node()
            cleanup.callback(self.front.kill)
            self.front.start("--role", "gateway", self.node.invitation("--role", "gateway"))
        self.relays = [cleanup.enter_context(closing(Relay(address))) for address in (self.front.s3, self.front.http)]

    def cpu_ms(self) -> float:
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        return sum(map(cpu_ms, {self.node, self.front})) + 1000 * (commands.ru_utime + commands.ru_stime)

    def log_counts(self) -> list[float]:
        with OPENER.open(f"http://{self.node.http}/metrics", timeout=120) as response:
            text = response.read().decode()
        names = "fsync_duration_seconds_count", "log_written_bytes_total"
        return [sum(map(float, re.findall(rf"^minikv_{name}\S* (\S+)$", text, re.MULTILINE))) for name in names]

    def measure[T](self, name: str, on_front: Callable[[], T], on_node: Callable[[], T]) -> T:
        """Adds to the results, unless the name is empty or only nodes serve the request."""
        if not name:
            return on_node()

        def counters(fsyncs: float, logged: float, cpu: float, seconds: float) -> Work:
            sent = sum(relay.bytes for relay in [*self.relays, self.link])
            return Work(sum(relay.requests for relay in self.relays), self.link.round_trips, fsyncs, logged + sent, cpu, 1000 * seconds)

        fsyncs, logged = self.log_counts()
        self.link.delay, before = ROUND_TRIP_SECONDS, counters(fsyncs, logged, self.cpu_ms(), time.monotonic())
        try:
            result = on_front()
        except LeftToNodes:
            return on_node()
        finally:
            self.link.delay, cpu, ended = 0, self.cpu_ms(), time.monotonic()
        fsyncs, logged = self.log_counts()
        self.results[name] = counters(fsyncs, logged, cpu, ended) - before
        return result

    def __call__(self, name: str, request: str, body: Body = b"", status: int = 200, user: tuple[str, str] | None = ROOT, **headers: str) -> Response:
        """Like a call to a `Store`."""

        def send(s3: str, http: str) -> Response:
            with closing(HTTPConnection(s3, timeout=300)) as to_s3, closing(HTTPConnection(http, timeout=300)) as to_http:
                response = exchange(to_s3, to_http, request, body, user, headers)
            if response.status >= 400 and b"this server is a gateway" in response.body:
                raise LeftToNodes
            assert response.status == status, f"{name}: {request}: expected {status}, got {response}"
            return response

        return self.measure(name, lambda: send(self.relays[0].address, self.relays[1].address), lambda: send(self.node.s3, self.node.http))

    def command(self, name: str, arguments: str = "", variant: str = "", is_done: Callable[[], object] = lambda: True) -> str:
        """Measures `minikv NAME ARGUMENTS` and the background work until `is_done`. Returns the output."""

        def run(s3: str, http: str) -> str:
            line = [self.lab.binary, *name.split(), *shlex.split(arguments), f"--endpoint=http://{s3}", f"--http-endpoint=http://{http}"]
            done = subprocess.run(line, cwd=self.node.root, env=self.lab.environment, input="", capture_output=True, text=True, check=False, timeout=900)
            if done.returncode and "this server is a gateway" in done.stderr:
                raise LeftToNodes
            assert done.returncode == 0, f"minikv {name} {arguments[:200]}: {done.stdout[-1000:]}{done.stderr[-1000:]}"
            until(f"the work of minikv {name} is done", is_done, 300, 0.25)
            return done.stdout

        label = f"`{name}` {variant}".rstrip()
        return self.measure(label, lambda: run(self.relays[0].address, self.relays[1].address), lambda: run(self.node.s3, self.node.http))

    def recovery(self, name: str, *arguments: str) -> str:
        """Measures a command and the start that follows it. Records only times, because the metrics do not span a restart."""

        def cpu_seconds() -> float:
            commands = resource.getrusage(resource.RUSAGE_CHILDREN)
            return commands.ru_utime + commands.ru_stime + (cpu_ms(self.node) / 1000 if self.node.is_running() else 0)

        cpu, began = cpu_seconds(), time.monotonic()
        done = subprocess.run([self.lab.binary, *name.split(), *arguments], env=self.lab.environment, capture_output=True, text=True, check=False, timeout=900)
        assert done.returncode == 0, f"minikv {name}: {done.stdout[-1000:]}{done.stderr[-1000:]}"
        if not self.node.is_running():
            self.node.launch()
        self.node.wait_until_ready()
        self.results[f"`{name}`"] = Work(nan, nan, nan, nan, 1000 * (cpu_seconds() - cpu), 1000 * (time.monotonic() - began))
        return done.stdout

    def follow(self, name: str, url: str, event: bytes, cause: Callable[[], object] = lambda: None) -> None:
        """Opens a stream, calls `cause`, and reads until `event` has occurred once for each item."""

        def read() -> None:
            address, service = (self.relays[1].address, "minikv") if url.startswith("/kv/") else (self.relays[0].address, "s3")
            target, headers = sign(address, service, "GET", url, {}, time.time(), ROOT)
            with closing(HTTPConnection(address, timeout=60)) as connection:
                connection.request("GET", target, headers=headers)
                response, missing, deadline = connection.getresponse(), self.size, time.monotonic() + 120
                cause()
                while missing > 0:
                    line = response.readline()
                    assert response.status == 200 and line and time.monotonic() < deadline, f"{name}: {missing} events are missing: {line!r}"
                    missing -= line.count(event)

        self.measure(name, read, read)

    def console(self) -> Callable[..., Response]:
        """Signs in, and returns a function that calls a route below /console/v1."""
        origin, keys = f"http://{self.relays[1].address}", {"access_key": ROOT[0], "secret_key": ROOT[1]}
        session = self("console:session", "POST /console/v1/session", keys, user=None, origin=origin, content_type=JSON)
        headers = {"cookie": session.headers["set-cookie"].split(";")[0], "x-minikv-console": json.loads(session.body)["proof"]}

        def call(request: str, body: Body = b"", is_form: bool = False) -> Response:
            name = f"console:{re.split('[ /?]', request)[1]}"
            if is_form:
                assert isinstance(body, dict)
                body = urlencode(body | {"proof": headers["x-minikv-console"]})
            return self(name, request.replace(" ", " /console/v1/"), body, 200, None, origin=origin, content_type=FORM if is_form else JSON, **headers)

        return call

    def declare(self, **state: Iterable[dict[str, Any]]) -> None:
        self("", "POST state", {kind: list(items) for kind, items in state.items()})

    def fill(self, keys: Iterable[str], value: str = "v" * 100) -> None:
        writes, count = [{"put": key, "value": value} for key in keys], min(1000, (8 << 20) // len(value))
        for start in range(0, len(writes), count):
            results = self("", "POST /kv/v1/_batch", {"do": writes[start : start + count]}).body
            assert b'"error"' not in results, results[:500]

    def file(self, name: str, content: str | bytes) -> str:
        """Creates a file in the working directory of the commands."""
        path = self.node.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return name
