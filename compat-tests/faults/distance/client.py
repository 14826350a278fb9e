"""A client on one of the hosts, which times its requests. Objects are in the bucket `data`.

Always true: a timed request is never retried. Connections stay open, so that a time rarely includes a handshake.

Elsewhere: signing (`accidents.client`), many requests at once (`load`).
"""

import http.client
import os
import time
from contextlib import suppress
from dataclasses import dataclass

from faults.accidents.client import Response, sign
from faults.accidents.disk import KIB
from faults.accidents.objects import in_parallel
from harness import until

from .network import Host

# Garage, which the benchmark also runs, accepts only keys of this form.
ACCESS, SECRET = "GK" + "0" * 24, "5" * 64
# The server may be about to close a connection that has been idle for longer.
MAX_IDLE_SECONDS = 8


@dataclass(frozen=True)
class Reply(Response):
    ms: float


class Client:
    def __init__(self, host: Host, address: str, service: str = "s3") -> None:
        self.host, self.address, self.service = host, address, service
        self.idle: list[tuple[http.client.HTTPConnection, float]] = []

    def connection(self) -> http.client.HTTPConnection:
        # Several threads share the list, so only `pop` can tell whether it is empty.
        with suppress(IndexError):
            while True:
                connection, last_used = self.idle.pop()
                if time.monotonic() - last_used <= MAX_IDLE_SECONDS:
                    return connection
                connection.close()
        connection = http.client.HTTPConnection(self.address, timeout=10)
        # It would reconnect from outside the host.
        connection.auto_open = False
        with self.host.entered():
            connection.connect()
        return connection

    def disconnect(self) -> None:
        while self.idle:
            self.idle.pop()[0].close()

    def request(self, method: str, url: str, body: bytes = b"", timeout: float = 90) -> Reply:
        target, headers = sign(self.address, self.service, method, url, {}, time.time(), (ACCESS, SECRET))
        began = time.monotonic()
        try:
            connection = self.connection()
            connection.sock.settimeout(timeout)
            # If the server rejects the body, its early response says why.
            with suppress(BrokenPipeError, ConnectionResetError):
                connection.request(method, target, body, headers)
            response = connection.getresponse()
            reply = Reply(response.status, response.read(), {name.lower(): value for name, value in response.getheaders()}, ms_since(began))
        except (OSError, http.client.HTTPException) as error:
            return Reply(0, repr(error).encode(), {}, ms_since(began))
        if connection.sock and reply.ok:
            self.idle.append((connection, time.monotonic()))
        return reply

    def require(self, method: str, url: str, body: bytes = b"") -> Reply:
        reply = self.request(method, url, body)
        assert reply.ok, f"{method} {url} on {self.address}: {reply}"
        return reply

    def put(self, key: str, size: int = 4 * KIB, timeout: float = 90) -> Reply:
        """The body is random, so that it can be neither compressed nor deduplicated."""
        return self.request("PUT", f"/data/{key}", os.urandom(size), timeout)

    def get(self, key: str) -> Reply:
        return self.request("GET", f"/data/{key}")

    def fill(self, prefix: str, count: int, size: int = 4 * KIB, threads: int = 8) -> list[str]:
        """Stores objects before a measurement, with retries, and returns their keys."""
        keys = [f"{prefix}{number}" for number in range(count)]
        in_parallel(lambda key: until(f"{key} is stored", lambda: self.put(key, size).ok, 20), keys, threads)
        return keys


def ms_since(began: float) -> float:
    return (time.monotonic() - began) * 1000
