"""The state that a request starts from, and how its response and its effect are observed."""

import json
import re
from dataclasses import dataclass
from datetime import datetime
from uuid import uuid4
from xml.etree import ElementTree

from .client import Client, Request, Response

CONTENT, ETAG = "0123456789", '"781e5e245d69b566979b86e28d23f2c7"'
PART_LIST = f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{ETAG}</ETag></Part></CompleteMultipartUpload>"
OBJECT_HEADERS = re.compile(
    "etag|expires|cache-control|content-(type|range|encoding|language|disposition)"
    "|x-amz-(meta-.*|object-lock-.*|storage-class|tagging-count|server-side-encryption|checksum-crc32)"
)
# The other elements have IDs and times, or repeat the request.
ELEMENTS = re.compile(
    "Key|Value|Prefix|ETag|Size|PartNumber|IsTruncated|Code|Status|Mode|Years|.*Days|(RetainUntil)?Date|ObjectSize.*|NewerNoncurrentVersions"
    "|ExpiredObjectDeleteMarker|ObjectLockEnabled|SSEAlgorithm|Permission|Event"
)


def comparable(name: str, value: str) -> str:
    if name.lower().endswith("date"):
        value = str(datetime.fromisoformat(value).timestamp())
    elif name == "ETag":
        value = value.strip('"')
    elif name == "Code":  # Each server has codes of its own.
        value = "error"
    return f"{name}={value}"


def summary(response: Response) -> list[str]:
    """What a response says, without what differs between two correct servers."""
    if response.status >= 300:
        return []
    if response.body.lstrip().startswith(b"{"):
        return [f"{one['Effect']} {re.findall(r'arn:[a-z0-9:/*]+', str(one['Resource']))}" for one in json.loads(response.body)["Statement"]]
    if response.body.startswith(b"<"):
        root = ElementTree.fromstring(response.body)
        leaves = [(one.tag.rpartition("}")[2], one.text) for one in root.iter()]
        owners = ["Owner"] * len(root.findall("{*}Contents/{*}Owner"))
        buckets = [str(one.text) for one in root.findall(".//{*}Bucket/{*}Name") if one.text == "read"]
        return sorted(comparable(name, text) for name, text in leaves if text and text != "false" and ELEMENTS.fullmatch(name)) + owners + buckets
    if "last-modified" in response.headers:
        headers = [pair for pair in response.headers.items() if OBJECT_HEADERS.fullmatch(pair[0]) and pair[1] and not pair[1].endswith("/octet-stream")]
        return [response.body.decode(), *sorted(comparable(*pair) for pair in headers)]
    return []


def upload_id(response: Response) -> str:
    return ElementTree.fromstring(response.body).findtext("{*}UploadId", "")


def fill(server: Client) -> None:
    for bucket in ("read", "write", "settings", "versioning"):
        server.require(Request("PUT", f"/{bucket}"))
    for bucket in ("locked", "defaults"):
        server.require(Request("PUT", f"/{bucket}", headers={"x-amz-bucket-object-lock-enabled": "true"}))
    for key in ("k", "d/1", "d/2", "d/3", "d/4", "d/e/5"):
        server.require(Request("PUT", f"/read/{key}", headers={"x-amz-meta-from": "source", "x-amz-tagging": "from=source"}, body=CONTENT))


class Fixture:
    """For requests that only read what `fill` has stored."""

    def prepare(self, server: Client) -> None:
        pass

    def observe(self, server: Client, response: Response | None) -> list[str]:
        return []


@dataclass
class Object(Fixture):
    path: str = "/write/$KEY"
    headers: tuple[tuple[str, str], ...] = ()
    exists: bool = True

    def prepare(self, server: Client) -> None:
        server.variables["$KEY"] = uuid4().hex
        if self.exists:
            stored = server.require(Request("PUT", self.path, headers=dict(self.headers), body=CONTENT))
            server.variables["$VERSION"] = stored.headers.get("x-amz-version-id", "null")

    def observe(self, server: Client, response: Response | None) -> list[str]:
        found = server.send(Request("GET", self.path, headers={"x-amz-checksum-mode": "ENABLED"}))
        tags = summary(server.require(Request("GET", self.path, {"tagging": ""}))) if "x-amz-tagging-count" in found.headers else []
        return summary(found) + tags


class Upload(Object):
    """An upload with one part."""

    def prepare(self, server: Client) -> None:
        super().prepare(server)
        self.add_part(server, server.require(Request("POST", self.path, {"uploads": ""})))

    def add_part(self, server: Client, created: Response) -> None:
        server.variables["$UPLOAD"] = upload_id(created)
        server.require(Request("PUT", self.path, {"uploadId": "$UPLOAD", "partNumber": "1"}, body=CONTENT))

    def observe(self, server: Client, response: Response | None) -> list[str]:
        return super().observe(server, response) + summary(server.send(Request("GET", self.path, {"uploadId": "$UPLOAD"})))


class NewUpload(Upload):
    """Completes the upload that the request has created."""

    def prepare(self, server: Client) -> None:
        Object.prepare(self, server)

    def observe(self, server: Client, response: Response | None) -> list[str]:
        if response and response.status == 200:
            self.add_part(server, response)
            server.require(Request("POST", self.path, {"uploadId": "$UPLOAD"}, body=PART_LIST))
        return Object.observe(self, server, response)


@dataclass
class Setting(Fixture):
    reset: Request

    def prepare(self, server: Client) -> None:
        server.require(self.reset)

    def observe(self, server: Client, response: Response | None) -> list[str]:
        return summary(server.send(Request("GET", self.reset.path, self.reset.query)))


@dataclass
class Bucket(Fixture):
    exists: bool

    def prepare(self, server: Client) -> None:
        server.send(Request("DELETE", "/new"))
        if self.exists:
            server.require(Request("PUT", "/new"))

    def observe(self, server: Client, response: Response | None) -> list[str]:
        return [str(server.send(Request("HEAD", "/new")).status), *summary(server.send(Request("GET", "/new", {"object-lock": ""})))]
