"""Compares the cost of the key-value API with S3 in the same run.

CPU is server time (user and system) per call. Unless stated otherwise, one client uses four connections.
The gRPC measurements require the grpcio package.
"""

import argparse
import http.client
import importlib.util
import json
import socket
import sys
import threading
import time
from collections.abc import Callable

from harness import free_port
from shared import launcher
from shared.launcher import Server, cpu_seconds, memory_mib, scratch
from shared.signing import BASIC, signed

S3 = free_port(3)
HTTP = S3 + 1
CONNECTIONS = 4
KEYS = 4000
VALUE = b"v" * 100


def connect(port: int) -> http.client.HTTPConnection:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    connection.connect()
    connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def call(
    connection: http.client.HTTPConnection,
    method: str,
    path: str,
    body: bytes | None = None,
    headers: dict[str, str] = BASIC,
) -> tuple[int, bytes]:
    connection.request(method, path, body, headers)
    answer = connection.getresponse()
    return answer.status, answer.read()


def ok(answer: tuple[int, bytes]) -> bytes:
    if answer[0] not in (200, 204):
        sys.exit(f"{answer[0]} {answer[1]!r}")
    return answer[1]


Work = Callable[[http.client.HTTPConnection, int], object]


def measure(server: Server, name: str, port: int, count: int, work: Work, connections: int = CONNECTIONS) -> None:
    """Runs `work` `count` times and prints the cost."""
    times: list[float] = []

    def run(first: int) -> None:
        connection = connect(port)
        for number in range(first, count, connections):
            begun = time.perf_counter()
            work(connection, number)
            times.append(time.perf_counter() - begun)

    before = cpu_seconds(server.pid)
    threads = [threading.Thread(target=run, args=(first,)) for first in range(connections)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    cpu = (cpu_seconds(server.pid) - before) * 1000 / count
    print(f"{name:42} {cpu:7.3f} ms CPU   {quantiles(times)}", flush=True)


def quantiles(seconds: list[float]) -> str:
    ordered = sorted(seconds)
    p50, p99 = (ordered[len(ordered) * share // 100] * 1000 for share in (50, 99))
    return f"p50 {p50:.2f}, p99 {p99:.2f} ms"


def groups(connection: http.client.HTTPConnection, needed: int) -> list[str]:
    """Returns keys that belong to different groups. A key's group is the one whose applied index advances when the key is written."""

    def applied() -> dict[int, int]:
        path = "/admin/v1/status"
        status = json.loads(ok(call(connection, "GET", path, None, signed("minikv", HTTP, "GET", path))))
        # Group 0 has no keys.
        return {group["id"]: group["applied"] for group in status["groups"] if group["id"]}

    found: dict[int, str] = {}
    for number in range(1000):
        key = f"bench/group/{number}"
        before = applied()
        ok(call(connection, "PUT", f"/kv/v1/{key}", VALUE))
        moved = [group for group, index in applied().items() if index != before[group]]
        if len(moved) == 1:
            found.setdefault(moved[0], key)
        if len(found) == needed:
            return list(found.values())
    sys.exit(f"only {len(found)} groups have keys")


def asked(method: str, path: str, body: bytes | None = None) -> Work:
    """Sends the same request every time."""
    return lambda connection, _: ok(call(connection, method, path, body))


def transaction(keys: list[str]) -> Work:
    document = {"do": [{"put": key, "value": "v"} for key in keys]}
    return asked("POST", "/kv/v1/_txn", json.dumps(document).encode())


def grpc(name: str, value: bytes = b"") -> Work:
    """A gRPC call for one key. The request has the key in field 1 and the value in field 2."""
    module = importlib.import_module("grpc")
    send = module.insecure_channel(f"127.0.0.1:{HTTP}").unary_unary(f"/minikv.kv.v1.KeyValue/{name}")
    metadata = [("authorization", BASIC["Authorization"])]

    def work(_: http.client.HTTPConnection, number: int) -> object:
        fields = [(1, f"bench/k/{number % KEYS}".encode()), (2, value)]
        request = b"".join(bytes([field << 3 | 2, len(text)]) + text for field, text in fields if text)
        return send(request, metadata=metadata)

    return work


def watch_token(connection: http.client.HTTPConnection) -> str:
    return str(json.loads(ok(call(connection, "GET", "/kv/v1/bench?limit=1")))["watch"])


def watcher(token: str, prefix: str) -> socket.socket:
    stream = socket.create_connection(("127.0.0.1", HTTP))
    head = f"GET /kv/v1/bench?watch={token}&prefix={prefix} HTTP/1.1\r\nHost: 127.0.0.1:{HTTP}\r\n"
    stream.sendall(f"{head}Authorization: {BASIC['Authorization']}\r\n\r\n".encode())
    return stream


def delays(server: Server, connection: http.client.HTTPConnection, others: int) -> None:
    """Measures the delay from a PUT response until a watcher reads the event. `others` more watchers watch keys that do not change."""
    token = watch_token(connection)
    memory = memory_mib(server.pid)
    crowd = [watcher(token, "quiet/") for _ in range(others)]
    for stream in crowd:
        stream.recv(1 << 16)
    memory = memory_mib(server.pid) - memory
    before = cpu_seconds(server.pid)
    time.sleep(5)
    idle = (cpu_seconds(server.pid) - before) / 5 * 100
    stream = watcher(token, "event/")
    seen: dict[str, float] = {}

    def read() -> None:
        buffer = b""
        while len(seen) < 500:
            buffer += stream.recv(1 << 16)
            now = time.perf_counter()
            *lines, buffer = buffer.split(b"\n")
            for line in lines:
                if line.startswith(b"{") and b'"put"' in line:
                    seen[json.loads(line)["key"]] = now

    reader = threading.Thread(target=read)
    reader.start()
    acknowledged: dict[str, float] = {}
    before = cpu_seconds(server.pid)
    for number in range(500):
        key = f"bench/event/{number}"
        ok(call(connection, "PUT", f"/kv/v1/{key}", VALUE))
        acknowledged[key] = time.perf_counter()
    cpu = (cpu_seconds(server.pid) - before) * 1000 / 500
    reader.join()
    late = [max(seen[key] - acknowledged[key], 0.0) for key in acknowledged]
    name = f"event after its PUT, {others + 1} watchers"
    each = f", {memory * 1024 / others:.0f} KiB each" if others else ""
    print(f"{name:42} {cpu:7.3f} ms CPU   {quantiles(late)}; idle {idle:.1f} % of a core{each}", flush=True)
    for ended in [*crowd, stream]:
        ended.close()


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh kv", description=__doc__)
    parser.add_argument("binary")
    with scratch() as home, launcher.minikv(parser.parse_args().binary, home, port=S3) as server:
        run(server)


def run(server: Server) -> None:
    ok(call(connect(S3), "PUT", "/bench", None, signed("s3", S3, "PUT", "/bench")))

    def s3(method: str, body: bytes | None) -> Work:
        def work(connection: http.client.HTTPConnection, number: int) -> bytes:
            path = f"/bench/k/{number % KEYS}"
            return ok(call(connection, method, path, body, signed("s3", S3, method, path)))

        return work

    def kv(method: str, body: bytes | None, basic: bool) -> Work:
        def work(connection: http.client.HTTPConnection, number: int) -> bytes:
            path = f"/kv/v1/bench/k/{number % KEYS}"
            headers = BASIC if basic else signed("minikv", HTTP, method, path)
            return ok(call(connection, method, path, body, headers))

        return work

    for turn in ("warm-up", "1", "2"):
        print(f"-- {turn}")
        measure(server, "S3 PUT of 100 bytes", S3, 4000, s3("PUT", VALUE))
        measure(server, "KV PUT, signed", HTTP, 4000, kv("PUT", VALUE, basic=False))
        measure(server, "KV PUT, with a password", HTTP, 4000, kv("PUT", VALUE, basic=True))
        measure(server, "S3 GET", S3, 8000, s3("GET", None))
        measure(server, "KV GET, signed", HTTP, 8000, kv("GET", None, basic=False))
        measure(server, "KV GET, with a password", HTTP, 8000, kv("GET", None, basic=True))
        if importlib.util.find_spec("grpc"):
            measure(server, "gRPC Put, with a password", HTTP, 4000, grpc("Put", VALUE))
            measure(server, "gRPC Get, with a password", HTTP, 8000, grpc("Get"))
    # The first range request enables the change feed.
    measure(server, "PUT without the feed", HTTP, 2000, kv("PUT", VALUE, basic=True))
    print("-- ranges")
    for limit in (10, 1000):
        path = f"/kv/v1/bench?prefix=k/&limit={limit}&values=1"
        measure(server, f"range of {limit} keys with values", HTTP, 300, asked("GET", path))
    print("-- transactions, one connection")
    keys = groups(connect(HTTP), 8)
    measure(server, "PUT", HTTP, 300, asked("PUT", f"/kv/v1/{keys[0]}", VALUE), 1)
    for count in (1, 2, 8):
        measure(server, f"one key in each of {count} groups", HTTP, 300, transaction(keys[:count]), 1)
    print("-- events")
    delays(server, connect(HTTP), 0)
    delays(server, connect(HTTP), 1000)
    measure(server, "PUT with the feed on", HTTP, 2000, kv("PUT", VALUE, basic=True))


if __name__ == "__main__":
    main()
