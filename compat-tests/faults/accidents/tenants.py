"""A second tenant, a gateway and many keys, for tests and benchmarks of overload."""

import http.client
import json
import re
import resource
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .client import ROOT, Response, send, sign
from .lab import Lab
from .node import Node
from .objects import in_parallel

QUIET = "quiet-access-key", "quiet-secret-key-for-one-run"


def add_quiet_tenant(node: Node) -> None:
    """Creates the tenant `quiet`, with a bucket of that name."""
    state = {
        "tenants": [{"name": "quiet"}],
        "users": [{"name": "app", "tenant": "quiet", "policies": ["readwrite"]}],
        "keys": [{"access-key": QUIET[0], "secret": QUIET[1], "user": "app", "tenant": "quiet"}],
        "buckets": [{"name": "quiet", "tenant": "quiet"}],
    }
    file = node.home / "quiet.json"
    file.write_text(json.dumps(state))
    node.insist("apply", str(file), seconds=60)


def as_quiet(node: Node, method: str, url: str, body: bytes = b"") -> Response:
    return send(node.s3, "s3", method, url, body, {}, time.time(), 90, QUIET)


def add_gateway(lab: Lab, node: Node) -> Node:
    gateway = lab.node()
    gateway.options = ["--role", "gateway"]
    gateway.start(node.invitation("--role", "gateway"))
    return gateway


def add_keys(node: Node, numbers: range, folders: int, digits: int = 10) -> None:
    """Writes tiny objects to the bucket `data`, spread over `folders` as s3load spreads them."""

    def batch(first: int) -> None:
        writes = [{"put": f"data/f{number % folders:03}/{number:0{digits}}", "value": "x"} for number in range(first, min(first + 1000, numbers.stop))]
        response = node.require("POST", "/kv/v1/_batch", json.dumps({"do": writes}).encode())
        assert b'"error"' not in response.body, response.body[:500]

    in_parallel(batch, numbers[::1000], 3)


@contextmanager
def stalled_downloads(node: Node, url: str, count: int) -> Iterator[list[http.client.HTTPConnection]]:
    """Sends GETs whose responses are not read yet."""
    target, headers = sign(node.s3, "s3", "GET", url, {}, time.time(), ROOT)
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, 1 << 16), most))
    with ExitStack() as stack:
        connections = [http.client.HTTPConnection(node.s3, timeout=180) for _ in range(count)]
        for connection in connections:
            stack.callback(connection.close)
            connection.connect()
            # The kernel would otherwise buffer several MiB for each.
            connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
            connection.request("GET", target, headers=headers)
        yield connections


def memory_mib(node: Node, field: str = "VmHWM") -> int:
    assert node.process
    return int(re.findall(rf"{field}:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[0]) >> 10


def terms(node: Node) -> list[int]:
    """These change with every election."""
    return [group["term"] for group in node.report("status")["groups"]]


def assert_only_slow_down(responses: list[Response]) -> None:
    failed = [response for response in responses if not response.ok and b"SlowDown" not in response.body]
    assert not failed, f"{len(failed)} of {len(responses)} requests failed, such as {failed[0]}"
    assert any(response.ok for response in responses), "every request was rejected"
