"""What a client can see of a bucket through the S3 API."""

import re
from dataclasses import dataclass, field

from other_stores.model.stores import Bucket

SETTINGS = ["policy", "lifecycle", "cors", "tagging", "website", "encryption", "publicAccessBlock", "object-lock", "versioning"]


@dataclass
class Version:
    """Two versions are equal if they are alike in everything that every copy must keep."""

    id: str = field(compare=False)
    # The time and the ETag.
    history: tuple[str, str] = field(compare=False)
    # `None` for a delete marker.
    body: bytes | None = None
    headers: dict[str, str] = field(default_factory=dict)
    tags: dict[str, str] = field(default_factory=dict)
    is_held: bool = False
    retention: str = ""
    is_encrypted: bool = field(default=False, compare=False)


def listed(bucket: Bucket) -> list[tuple[str, Version]]:
    """Only the IDs and histories, newest first within a key. A body is empty instead of read."""
    lines = []
    for line in bucket.must("GET", "?versions").elements("Version", "DeleteMarker"):
        text = {child.tag.split("}")[-1]: child.text or "" for child in line}
        body = b"" if line.tag.endswith("Version") else None
        lines.append((text["Key"], Version(text["VersionId"], (text["LastModified"], text.get("ETag", "")), body)))
    return lines


def versions(bucket: Bucket) -> dict[str, list[Version]]:
    """Oldest first."""
    found: dict[str, list[Version]] = {}
    for key, version in listed(bucket):
        found.setdefault(key, []).insert(0, version)
        if version.body is None:
            continue
        response = bucket.call("GET", f"/{key}?versionId={version.id}")
        version.body, headers = response.body if response.status == 200 else b"unreadable", response.headers
        version.headers = {name: headers[name] for name in ["content-type", "cache-control", "x-amz-meta-color"] if name in headers}
        version.is_held = headers.get("x-amz-object-lock-legal-hold") == "ON"
        version.retention = headers.get("x-amz-object-lock-mode", "") + headers.get("x-amz-object-lock-retain-until-date", "")[:10]
        version.is_encrypted = "x-amz-server-side-encryption" in headers
        tagging = bucket.must("GET", f"/{key}?tagging&versionId={version.id}")
        texts = [part.text or "" for part in tagging.elements("Key", "Value")]
        version.tags = dict(zip(texts[::2], texts[1::2], strict=True))
    return found


def settings(bucket: Bucket) -> dict[str, list[str]]:
    """The parts of each document in which the generated ones differ."""
    found = {}
    for name in SETTINGS:
        response = bucket.call("GET", f"?{name}")
        parts = r"token\d+|AES256|\w+>true|Days>\d+|>Enabled|>Suspended"
        found[name] = sorted(re.findall(parts, response.body.decode())) if response.status == 200 else []
    return found


def public_paths(bucket: Bucket, keys: list[str]) -> set[str]:
    return {path for path in ["", *(f"/{key}" for key in keys)] if bucket.anonymous(path) == 200}


def keys_with_ttl(bucket: Bucket, keys: list[str]) -> set[str]:
    return {key for key in keys if bucket.http and "x-minikv-ttl-ms" in bucket.key_value("HEAD", f"/{key}").headers}
