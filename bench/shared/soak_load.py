"""The clients of `soak.py`: a paced, constant mix of S3 calls, and a record of what the store must hold.

Each client owns its keys, so it knows the content of every object that it reads. Only the write in flight at a kill may have either outcome.
"""

import http.client
import random
import re
import threading
import time
from dataclasses import dataclass
from urllib.parse import quote

from shared.launcher import BenchError
from shared.signing import signed

KIB, MIB = 1 << 10, 1 << 20
BUCKET = "/soak"
PART = 5 * MIB
SMALL, LARGE, MULTIPART = 4 * KIB, 256 * KIB, PART + 256 * KIB
# Fractions of all operations. The rest are GETs.
NEW_OBJECTS = {SMALL: 0.26, LARGE: 0.04, MULTIPART: 0.002}
OVERWRITES = DELETES = 0.1
# An overwrite keeps the size, and a delete removes an average object.
NET_BYTES_PER_OPERATION = sum(size * share for size, share in NEW_OBJECTS.items()) * (1 - DELETES / sum(NEW_OBJECTS.values()))
ATTEMPTS = 6
POOL = random.Random(0).randbytes(MULTIPART + MIB)


class CallError(BenchError):
    """A request got no response, or an error."""


@dataclass(frozen=True)
class Version:
    size: int
    seed: int

    def content(self) -> bytes:
        start = self.seed % MIB
        return self.seed.to_bytes(8, "big") + POOL[start : start + self.size - 8]


class Connection:
    def __init__(self, port: int) -> None:
        self.port = port
        self.http = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        self.retries = 0

    def once(self, method: str, path: str, query: str = "", body: bytes = b"") -> tuple[int, bytes, str]:
        """Returns the status, body and ETag. Status 0 means no response."""
        try:
            self.http.request(method, f"{path}?{query}" if query else path, body, signed("s3", self.port, method, path, query))
            response = self.http.getresponse()
            return response.status, response.read(), response.getheader("ETag", "")
        except (OSError, http.client.HTTPException) as error:
            self.http.close()
            return 0, str(error).encode(), ""

    def call(self, method: str, path: str, query: str = "", body: bytes = b"", expected: tuple[int, ...] = (200,)) -> tuple[int, bytes, str]:
        """Retries a 503, as an SDK does."""
        for attempt in range(ATTEMPTS):
            status, text, etag = self.once(method, path, query, body)
            if status in expected:
                return status, text, etag
            if status != 503:
                break
            self.retries += 1
            time.sleep(0.1 * 2**attempt)
        raise CallError(f"{method} {path} on port {self.port}: status {status}: {text[:300]!r}")


def elements(name: str, xml: bytes) -> list[str]:
    return re.findall(f"<{name}>(.*?)</{name}>", xml.decode())


class Client:
    def __init__(self, number: int, port: int) -> None:
        self.prefix = f"c{number}-"
        self.connection = Connection(port)
        self.random = random.Random(number)
        self.objects: dict[str, Version] = {}
        self.keys: list[str] = []
        # The key of the write in flight, and its new value (None for a delete).
        self.in_flight: tuple[str, Version | None] | None = None
        self.operations = 0

    def run(self, interval: float, stop: threading.Event) -> None:
        """Runs one operation per interval until `stop` is set. A call that fails after that was interrupted by the kill."""
        due = time.monotonic() + self.random.random() * interval
        while not stop.wait(max(0, due - time.monotonic())):
            due += interval
            try:
                self.operate()
            except CallError:
                if not stop.is_set():
                    raise
            self.operations += 1

    def operate(self) -> None:
        kinds: list[int | str] = [*NEW_OBJECTS, "overwrite", "delete", "get"]
        shares = [*NEW_OBJECTS.values(), OVERWRITES, DELETES]
        kind = self.random.choices(kinds, [*shares, 1 - sum(shares)])[0] if self.keys else SMALL
        if isinstance(kind, int):
            key = f"{self.prefix}{self.random.getrandbits(64):016x}"
            self.write(key, kind)
            self.keys.append(key)
            return
        at = self.random.randrange(len(self.keys))
        key = self.keys[at]
        if kind == "get":
            self.check(key, [self.objects[key]])
        elif kind == "overwrite":
            self.write(key, self.objects[key].size)
        else:
            self.in_flight = (key, None)
            self.connection.call("DELETE", f"{BUCKET}/{key}", expected=(204,))
            self.in_flight = None
            del self.objects[key]
            self.keys[at] = self.keys[-1]
            self.keys.pop()

    def write(self, key: str, size: int) -> None:
        version = Version(size, self.random.getrandbits(63))
        self.in_flight = (key, version)
        if size > PART:
            self.upload(f"{BUCKET}/{key}", version.content())
        else:
            self.connection.call("PUT", f"{BUCKET}/{key}", body=version.content())
        self.objects[key], self.in_flight = version, None

    def upload(self, path: str, content: bytes) -> None:
        upload = "uploadId=" + quote(elements("UploadId", self.connection.call("POST", path, "uploads=")[1])[0], safe="")
        parts = ""
        for number, start in enumerate(range(0, len(content), PART), 1):
            etag = self.connection.call("PUT", path, f"partNumber={number}&{upload}", content[start : start + PART])[2]
            parts += f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
        result = self.connection.call("POST", path, upload, f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode())[1]
        if b"<Error>" in result:
            raise BenchError(f"completing {path}: {result[:300]!r}")

    def check(self, key: str, allowed: list[Version | None]) -> None:
        status, body, _ = self.connection.call("GET", f"{BUCKET}/{key}", expected=(200, 404))
        found = body if status == 200 else None
        if found not in [version.content() if version else None for version in allowed]:
            raise BenchError(f"{key} is missing" if found is None else f"{key} has the wrong content ({len(found)} bytes)")

    def listed(self) -> set[str]:
        keys: list[str] = []
        while True:
            after = f"&start-after={keys[-1]}" if keys else ""
            page = self.connection.call("GET", BUCKET, f"list-type=2&prefix={self.prefix}{after}")[1]
            keys += elements("Key", page)
            if elements("IsTruncated", page) != ["true"]:
                return set(keys)

    def verify(self) -> int:
        """Reads every object, and checks that no deleted object has reappeared. Returns the number of objects."""
        self.connection.http.close()
        certain, listed = dict(self.objects), self.listed()
        if self.in_flight:
            key, new = self.in_flight
            self.check(key, [certain.pop(key, None), new])
            listed.discard(key)
        if wrong := listed ^ certain.keys():
            raise BenchError(f"{len(wrong)} keys are missing or reappeared after deletion, such as {min(wrong)}")
        for key, version in certain.items():
            self.check(key, [version])
        return len(certain)
