"""Sends a request to one endpoint after another, until one serves it.

Always true: all attempts of a write have the same idempotency key, and none starts after the server may have forgotten it.
"""

import base64
import io
import json
import os
import random
import ssl
import time
import uuid
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

RECEIPT_SECONDS = 600  # how long the server remembers an idempotency key
MAX_RETRY_SECONDS = RECEIPT_SECONDS // 2
HEARTBEAT_SECONDS = 10  # the longest silence of a healthy watch
TRANSIENT_CODES = "NotDone", "SlowDown", "OutcomeUnknown", "BadGateway"


class Error(Exception):
    """A failed call. It changed nothing, unless it is an `OutcomeUnknown`."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code

    def __str__(self) -> str:
        return ": ".join(self.args)


class ConditionFailed(Error):
    """A key does not meet its condition."""


class Unavailable(Error):
    """No endpoint served the request in time."""


class OutcomeUnknown(Error):
    """The write may have been applied, or may still be."""


class Deadline:
    """Uses both clocks: the monotonic one stops while the machine is suspended, and the wall clock can be set back."""

    def __init__(self, seconds: float) -> None:
        self._monotonic, self._wall = time.monotonic() + seconds, time.time() + seconds

    def remaining(self) -> float:
        return max(0, min(self._monotonic - time.monotonic(), self._wall - time.time()))


def pause(failures: int) -> None:
    time.sleep(random.uniform(0, 0.01 * 2 ** min(failures, 5)))


def parse_error(body: bytes, status: int = 200) -> Error:
    try:
        fields = json.loads(body)["error"]
        code, message = fields["code"], fields["message"] + (f" (fix: {fields['fix']})" if "fix" in fields else "")
    except ValueError, KeyError, TypeError:  # from a proxy, or from the wrong port
        code, message = "BadGateway" if status >= 500 else "UnexpectedResponse", f"HTTP {status}: {body[:200]!r}"
    if status in (502, 503, 504) and code not in TRANSIENT_CODES:  # a proxy's own JSON
        code = "BadGateway"
    return (Unavailable if code in TRANSIENT_CODES else ConditionFailed if code == "ConditionFailed" else Error)(code, message)


class Transport:
    def __init__(self, endpoints: Sequence[str], credentials: str, ca: str | None, timeout: float, retry_for: float) -> None:
        self._endpoints, self._timeout, self.retry_for = [*map(urlsplit, endpoints)], timeout, retry_for
        for url in self._endpoints:
            is_local = url.scheme == "http" and url.hostname in ("localhost", "127.0.0.1", "::1")
            if "@" in url.geturl() or url.path.strip("/") or not (is_local or url.scheme == "https"):
                raise ValueError("an endpoint must be https://HOST:PORT or http://localhost:PORT, without credentials or a path")
        if retry_for > MAX_RETRY_SECONDS:
            raise ValueError(f"retry_for must be at most {MAX_RETRY_SECONDS} seconds")
        self._authorization = "Basic " + base64.b64encode(credentials.encode()).decode()
        self._tls, self._current = ssl.create_default_context(cafile=ca), 0
        self._idle: dict[tuple[int, int], list[HTTPConnection]] = {}  # by process and endpoint, so that a forked child has its own

    def close(self) -> None:
        for connections in [*self._idle.values()]:
            with suppress(IndexError):  # other threads take connections too
                while True:
                    connections.pop().close()

    def _connection(self, index: int) -> HTTPConnection:
        with suppress(KeyError, IndexError):
            return self._idle[os.getpid(), index].pop()
        url = self._endpoints[index]
        return HTTPSConnection(url.netloc, context=self._tls) if url.scheme == "https" else HTTPConnection(url.netloc)

    def _send(self, connection: HTTPConnection, method: str, path: str, body: bytes, headers: Mapping[str, str], timeout: float) -> HTTPResponse:
        connection.timeout = timeout
        if connection.sock is None:
            connection.connect()
        connection.sock.settimeout(timeout)
        headers = {**headers, "Authorization": self._authorization, "Content-Length": str(len(body))}
        with suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):  # if the server rejects the body, its early response says why
            connection.request(method, f"/kv/v1/{path}", io.BytesIO(body), headers)  # as a file, so that the timeout applies to each block
        return connection.getresponse()

    def _fail_over(self, index: int) -> None:
        self.close()
        if self._current == index:
            self._current = (index + 1) % len(self._endpoints)

    def retry[T](self, attempt: Callable[[int], T], once: bool = False, is_write: bool = False) -> T:
        deadline, receipt = Deadline(0 if once else self.retry_for), Deadline(RECEIPT_SECONDS)
        may_be_applied, failures, untrusted = False, 0, set[int]()
        while True:
            try:
                return attempt(index := self._current)
            except Error as rejection:
                error = rejection
                may_be_applied |= error.code in ("OutcomeUnknown", "InternalError", "BadGateway")
            except ssl.SSLCertVerificationError as cause:
                untrusted.add(index)
                kind = Error if len(untrusted) == len(self._endpoints) else Unavailable
                error = kind("UntrustedCertificate", f"{self._endpoints[index].netloc}: {cause} (fix: pass the server's CA as `ca`)")
            except (OSError, HTTPException) as cause:
                error = Unavailable("Unreachable", f"{self._endpoints[index].netloc}: {cause}")
                may_be_applied |= not isinstance(cause, ConnectionRefusedError)
            if isinstance(error, Unavailable):
                self._fail_over(index)
                pause(failures := failures + 1)
                if deadline.remaining():
                    continue
            # The server records only these two errors. Any other, or one that comes too late, says nothing about an earlier attempt.
            if is_write and may_be_applied and not (error.code in ("ConditionFailed", "NoSuchKey") and receipt.remaining()):
                raise OutcomeUnknown("OutcomeUnknown", f"the write may have been applied; the last error was {error}") from error
            raise error

    def request(self, method: str, path: str, body: bytes = b"", headers: Mapping[str, str] = {}, once: float = 0) -> tuple[bytes, str]:
        """Returns the body and the ETag. With `once`, makes a single attempt with that timeout."""

        def attempt(index: int) -> tuple[bytes, str]:
            with ExitStack() as on_failure:
                connection = on_failure.enter_context(closing(self._connection(index)))
                content = (response := self._send(connection, method, path, body, headers, once or self._timeout)).read()
                on_failure.pop_all()
            self._idle.setdefault((os.getpid(), index), []).append(connection)
            if response.status >= 300:
                raise parse_error(content, response.status)
            return content, response.headers.get("ETag", "").strip('"')

        return self.retry(attempt, once > 0, "Idempotency-Key" in headers)

    def write(self, method: str, path: str, body: bytes = b"", headers: Mapping[str, str] = {}) -> tuple[bytes, str]:
        return self.request(method, path, body, {**headers, "Idempotency-Key": str(uuid.uuid4())})

    def stream(self, path: str) -> Generator[Any]:
        """The lines of a watch, until its connection fails. The caller resumes it."""

        def read(index: int) -> Generator[Any]:
            with closing(self._connection(index)) as connection, self._send(connection, "GET", path, b"", {}, HEARTBEAT_SECONDS + self._timeout) as response:
                if response.status != 200:
                    raise parse_error(response.read(), response.status)
                while (text := response.readline()).endswith(b"\n"):
                    if (line := json.loads(text))["type"] == "error":
                        raise parse_error(text)
                    yield line
            raise ConnectionError("the watch has ended")

        index, lines, first = self.retry(lambda index: (index, lines := read(index), next(lines)))  # only a line shows that the watch works
        with closing(lines), suppress(OSError, HTTPException, Unavailable):
            yield first
            yield from lines
        self._fail_over(index)
        pause(5)
