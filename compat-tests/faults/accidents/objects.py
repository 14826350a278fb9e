"""Buckets, and objects that are written once and must stay readable."""

import random
import time
import uuid
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor

from .client import Response
from .disk import MIB
from .node import Node

ENCRYPTED = {"x-amz-server-side-encryption": "AES256"}


def in_parallel[T, R](work: Callable[[T], R], items: Iterable[T], threads: int = 4) -> list[R]:
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, items))


def create_bucket(node: Node, name: str, retention_days: int = 0) -> None:
    response = node.retry("PUT", f"/{name}", headers={"x-amz-bucket-object-lock-enabled": "true"} if retention_days else {})
    assert response.ok or b"BucketAlreadyOwnedByYou" in response.body, f"cannot create {name}: {response}"
    if retention_days:
        rule = f"<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>{retention_days}</Days></DefaultRetention></Rule>"
        document = f"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"
        node.require("PUT", f"/{name}?object-lock", document.encode())


def set_lifecycle(node: Node, bucket: str, days: int) -> None:
    """Expires objects after `days`, and noncurrent versions after two days."""
    actions = f"<Expiration><Days>{days}</Days></Expiration><NoncurrentVersionExpiration><NoncurrentDays>2</NoncurrentDays></NoncurrentVersionExpiration>"
    document = f"<LifecycleConfiguration><Rule><ID>expire</ID><Filter></Filter><Status>Enabled</Status>{actions}</Rule></LifecycleConfiguration>"
    node.require("PUT", f"/{bucket}?lifecycle", document.encode())


class Objects:
    """The acknowledged objects of a test, by URL."""

    def __init__(self) -> None:
        self.contents: dict[str, bytes] = {}

    def put(self, node: Node, size: int, bucket: str = "data", headers: dict[str, str] | None = None, retry_seconds: float = 0) -> Response:
        url, body = f"/{bucket}/{uuid.uuid4().hex}", random.randbytes(size)
        response = node.retry("PUT", url, body, headers, retry_seconds)
        if response.ok:
            version = response.headers.get("x-amz-version-id")
            self.contents[f"{url}?versionId={version}" if version else url] = body
        return response

    def write(self, node: Node, count: int, size: int = 100, bucket: str = "data", headers: dict[str, str] | None = None, retry_seconds: float = 60) -> None:
        def write_one(_: int) -> None:
            response = self.put(node, size, bucket, headers, retry_seconds)
            assert response.ok, f"PUT on {node}: {response}"

        in_parallel(write_one, range(count))

    def fill(self, node: Node, mib: int, size: int, stall_seconds: float) -> int:
        """Uploads `mib` MiB as fast as possible, or until no upload succeeds for `stall_seconds`. Returns the MiB stored."""
        last_success = time.monotonic()

        def upload(_: int) -> bool:
            nonlocal last_success
            while time.monotonic() < last_success + stall_seconds:
                if self.put(node, size).ok:
                    last_success = time.monotonic()
                    return True
                time.sleep(0.5)
            return False

        return sum(in_parallel(upload, range(mib * MIB // size))) * size // MIB

    def check(self, *nodes: Node, retry_seconds: float = 0) -> None:
        """Reads every object through each node."""
        deadline = time.monotonic() + retry_seconds

        def problem(read: tuple[Node, str]) -> str | None:
            node, url = read
            response = node.retry("GET", url, seconds=deadline - time.monotonic())
            return None if response.ok and response.body == self.contents[url] else f"{url} on {node}: {response}"

        reads = [(node, url) for node in nodes for url in self.contents]
        assert reads, "there is nothing to read"
        problems = list(filter(None, in_parallel(problem, reads)))
        assert not problems, f"{len(problems)} of {len(reads)} reads of acknowledged objects failed, such as {problems[0]}"
