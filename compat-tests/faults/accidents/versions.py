"""Versions of one key. They share a shard, and therefore a pack, as many objects do in a large store."""

import random
from collections.abc import Iterable

from .node import Node


def enable_versioning(node: Node, bucket: str = "data") -> None:
    node.require("PUT", f"/{bucket}?versioning", b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")


class Versions:
    def __init__(self, node: Node, key: str, count: int, size: int) -> None:
        self.node = node
        self.contents: dict[str, bytes] = {}
        for _ in range(count):
            body = random.randbytes(size)
            version = node.require("PUT", f"/data/{key}", body).headers["x-amz-version-id"]
            self.contents[f"/data/{key}?versionId={version}"] = body

    def delete(self, urls: Iterable[str]) -> None:
        for url in urls:
            self.node.require("DELETE", url)
            del self.contents[url]

    def delete_oldest(self, count: int) -> None:
        self.delete(list(self.contents)[:count])

    def unreadable(self) -> list[str]:
        return [url for url, body in self.contents.items() if self.node.request("GET", url).body != body]
