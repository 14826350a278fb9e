"""A client that owns one bucket, knows what is in it, and checks every answer."""

import time
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random
from typing import Any

import requests
from botocore.exceptions import BotoCoreError, ClientError  # type: ignore[import-untyped]
from urllib3.exceptions import HTTPError

MIB = 1 << 20
FOLDERS = ["", "a/", "a/b/", "a-1/", "c d/", "e/f/g/", "é+/", "z/"]
NAMES = [*(f"k{number}" for number in range(16)), "x y", "p%41", "<&>", "ü"]


class Unavailable(Exception):
    """The request may or may not have taken effect."""


@dataclass(frozen=True)
class Version:
    id: str
    # The seed and the length of its bytes. `None` for a delete marker.
    content: tuple[int, int] | None
    etag: str | None = None
    tag: str | None = None


def body(content: tuple[int, int]) -> bytes:
    return Random(content[0]).randbytes(content[1])


def ask(call: Callable[..., Any], **arguments: Any) -> tuple[int, Any]:
    """The status and the response, whose body has been read."""
    try:
        response = call(**arguments)
        if "Body" in response:
            response["Body"] = response["Body"].read()
    except ClientError as error:
        response = error.response
    except (BotoCoreError, HTTPError) as error:
        raise Unavailable from error
    status = response["ResponseMetadata"]["HTTPStatusCode"]
    if status in [503, 507]:
        raise Unavailable
    return status, response


def fetch(method: str, url: str, **arguments: Any) -> requests.Response:
    try:
        response = requests.request(method, url, timeout=60, **arguments)
    except requests.RequestException as error:
        raise Unavailable from error
    if response.status_code in [503, 507]:
        raise Unavailable
    return response


class Application:
    def __init__(self, s3: Any, bucket: str, is_versioned: bool, seed: int) -> None:
        self.s3, self.bucket, self.is_versioned, self.random = s3, bucket, is_versioned, Random(seed)
        # Newest first.
        self.keys: dict[str, list[Version]] = {}
        self.times: dict[tuple[str, str], Any] = {}
        # What each key would be if the current request took effect. A new version's ID is `?`.
        self.pending: dict[str, list[Version]] = {}
        self.answers = 0

    def call(self, operation: str, **arguments: Any) -> tuple[int, Any]:
        return ask(getattr(self.s3, operation), Bucket=self.bucket, **arguments)

    def must(self, operation: str, **arguments: Any) -> Any:
        status, response = self.call(operation, **arguments)
        assert status < 300, (self.bucket, operation, arguments.get("Key"), response)
        return response

    def any_key(self) -> str:
        return self.random.choice(FOLDERS) + self.random.choice(NAMES)

    def current(self, key: str) -> Version | None:
        return next((version for version in self.keys.get(key, [])[:1] if version.content), None)

    def new_content(self) -> tuple[int, int]:
        return self.random.getrandbits(60), self.random.choice([0, 1, 900, 900, 900, 5000, 70_000, 300_000])

    def expect(self, key: str, content: tuple[int, int] | None, tag: str | None = None) -> None:
        older = self.keys.get(key, []) if self.is_versioned else []
        self.pending[key] = [Version("?", content, tag=tag), *older] if content or self.is_versioned else []

    def commit(self, key: str, version_id: str | None = None, etag: str | None = None) -> None:
        self.keys[key] = [replace(it, id=version_id or "null", etag=etag) if it.id == "?" else it for it in self.pending.pop(key)]

    def put(self, key: str | None = None, content: tuple[int, int] | None = None, has_conditions: bool = True) -> None:
        key, content, tag = key or self.any_key(), content or self.new_content(), self.random.choice([None, "red"])
        current = self.current(key)
        conditions: list[tuple[dict[str, Any], int]] = [({}, 200)] * 3
        if has_conditions:
            conditions += [({"IfNoneMatch": "*"}, 412 if current else 200), ({"IfMatch": '"0123"'}, 412 if current else 404)]
            conditions += [({"IfMatch": current.etag}, 200)] if current else []
        condition, expected = self.random.choice(conditions)
        if expected == 200:
            self.expect(key, content, tag)
        status, response = self.call("put_object", Key=key, Body=body(content), **condition, **({"Tagging": f"t={tag}"} if tag else {}))
        assert status == expected, (key, condition, response)
        if status == 200:
            self.commit(key, response.get("VersionId"), response["ETag"])

    def upload(self, key: str | None = None, size: int = 100_000) -> None:
        key, content = key or self.any_key(), (self.random.getrandbits(60), size)
        upload, data = {"Key": key, "UploadId": self.must("create_multipart_upload", Key=key)["UploadId"]}, body(content)
        parts = [
            {"PartNumber": number, "ETag": self.must("upload_part", **upload, PartNumber=number, Body=data[at : at + 5 * MIB])["ETag"]}
            for number, at in enumerate(range(0, size, 5 * MIB), 1)
        ]
        self.expect(key, content)
        response = self.must("complete_multipart_upload", **upload, MultipartUpload={"Parts": parts})
        self.commit(key, response.get("VersionId"), response["ETag"])

    def post_form(self) -> None:
        key, content = self.any_key(), self.new_content()
        form = self.s3.generate_presigned_post(self.bucket, key)
        self.expect(key, content)
        response = fetch("POST", form["url"], data=form["fields"], files={"file": body(content)})
        assert response.status_code == 204, (key, response.text)
        self.commit(key, response.headers.get("x-amz-version-id"), response.headers["etag"])

    def copy(self) -> None:
        origin, key = self.any_key(), self.any_key()
        current = self.current(origin)
        if origin == key or (current and current.content and current.content[1] > MIB):
            return
        if current:
            self.expect(key, current.content, current.tag)
        status, response = self.call("copy_object", Key=key, CopySource={"Bucket": self.bucket, "Key": origin})
        assert status == (200 if current else 404), (origin, key, response)
        if current:
            self.commit(key, response.get("VersionId"), response["CopyObjectResult"]["ETag"])

    def delete(self, key: str | None = None) -> None:
        key = key or self.any_key()
        self.expect(key, None)
        self.commit(key, self.must("delete_object", Key=key).get("VersionId"))

    def delete_version(self) -> None:
        key = self.any_key()
        if self.keys.get(key):
            version = self.random.choice(self.keys[key])
            self.pending[key] = [other for other in self.keys[key] if other != version]
            self.must("delete_object", Key=key, VersionId=version.id)
            self.commit(key)

    def delete_many(self) -> None:
        folder = self.random.choice(FOLDERS)
        keys = [folder + name for name in self.random.sample(NAMES, self.random.choice([2, 2, 2, 3, len(NAMES)]))]
        for key in keys:
            self.expect(key, None)
        response = self.must("delete_objects", Delete={"Objects": [{"Key": key} for key in keys]})
        for line in response.get("Deleted", []):
            self.commit(line["Key"], line.get("DeleteMarkerVersionId"))
        if self.pending:
            assert all(line["Code"] in ["ServiceUnavailable", "InsufficientStorage", "SlowDown"] for line in response["Errors"]), response
            raise Unavailable

    def change_tags(self) -> None:
        key = self.any_key()
        if current := self.current(key):
            tags = self.must("get_object_tagging", Key=key)["TagSet"]
            assert tags == [{"Key": "t", "Value": current.tag}] * bool(current.tag), (key, current, tags)
            tag = f"tag{self.random.randrange(99)}"
            self.pending[key] = [replace(current, tag=tag), *self.keys[key][1:]]
            self.must("put_object_tagging", Key=key, Tagging={"TagSet": [{"Key": "t", "Value": tag}]})
            self.commit(key)

    def get(self) -> None:
        key = self.any_key()
        version, arguments = self.current(key), {}
        if (objects := [it for it in self.keys.get(key, []) if it.content]) and self.random.random() < 0.3:
            version = self.random.choice(objects)
            arguments = {"VersionId": version.id}
        way = self.random.choice(["get", "get", "head", "range", "unchanged", "presigned"])
        if not (version and version.content):
            assert self.call("head_object" if way == "head" else "get_object", Key=key)[0] == 404, f"{key} is back"
        elif way == "presigned":
            url = self.s3.generate_presigned_url("get_object", {"Bucket": self.bucket, "Key": key, **arguments})
            assert fetch("GET", url).content == body(version.content), (key, urllib.parse.urlsplit(url).path)
        elif way == "unchanged":
            assert self.call("get_object", Key=key, IfNoneMatch=version.etag, **arguments)[0] == 304, key
        elif way == "range" and version.content[1] > 20:
            assert self.must("get_object", Key=key, Range="bytes=10-19", **arguments)["Body"] == body(version.content)[10:20], key
        else:
            response = self.must("head_object" if way == "head" else "get_object", Key=key, **arguments)
            assert (response["ETag"], response["ContentLength"], response.get("VersionId", "null")) == (version.etag, version.content[1], version.id), (key, version)
            assert way == "head" or response["Body"] == body(version.content), key

    def list_pages(self, operation: str | None = None, prefix: str | None = None, delimiter: str | None = None, size: int | None = None) -> None:
        operation = operation or self.random.choice(["list_objects", "list_objects_v2", "list_object_versions"])
        prefix = self.random.choice([*FOLDERS, "", "", "a", "a/k1", "none/"]) if prefix is None else prefix
        delimiter = self.random.choice(["", "/", "/", "k"]) if delimiter is None else delimiter
        size, has_versions = size or self.random.choice([1, 3, 7, 1000] if prefix or delimiter == "/" else [50, 1000]), operation == "list_object_versions"
        expected: list[tuple[str, Version | None]] = []
        for key in sorted(key for key in self.keys if key.startswith(prefix)):
            versions = self.keys[key] if has_versions else [version for version in [self.current(key)] if version]
            if versions and delimiter and (at := key.find(delimiter, len(prefix))) >= 0:
                expected += [(key[: at + 1], None)] * ((key[: at + 1], None) not in expected)
            else:
                expected += [(key, version) for version in versions]
        position: dict[str, str] = {}
        while True:
            page = self.must(operation, Prefix=prefix, MaxKeys=size, **position, **({"Delimiter": delimiter} if delimiter else {}))
            lines = [line for kind in ["Contents", "Versions", "DeleteMarkers"] for line in page.get(kind, [])]
            found = {(line["Key"], line.get("VersionId"), line.get("ETag"), line.get("Size"), line.get("IsLatest")) for line in lines}
            wanted = {
                (key, it.id if has_versions else None, it.etag, it.content and it.content[1], it == self.keys[key][0] if has_versions else None)
                for key, it in expected[:size]
                if it
            }
            where = (self.bucket, operation, prefix, delimiter, size, position)
            assert found == wanted and len(lines) == len(found), (where, found - wanted, wanted - found)
            assert [line["Prefix"] for line in page.get("CommonPrefixes", [])] == [name for name, it in expected[:size] if not it], (where, page, expected[:size])
            for line in lines:
                identity = (line["Key"], line.get("VersionId") or self.keys[line["Key"]][0].id)
                if identity[1] != "null":
                    assert self.times.setdefault(identity, line["LastModified"]) == line["LastModified"], (where, identity)
            expected = expected[size:]
            assert page["IsTruncated"] == bool(expected), (where, expected[:3])
            if not expected:
                return
            if has_versions:
                position = {name: page[f"Next{name}"] for name in ["KeyMarker", "VersionIdMarker"] if page.get(f"Next{name}")}
            elif operation == "list_objects":
                position = {"Marker": page.get("NextMarker") or lines[-1]["Key"]}
            else:
                position = {"ContinuationToken": page["NextContinuationToken"]}

    def settle(self) -> None:
        """Finds out whether a request without an answer has taken effect."""
        for key, changed in [*self.pending.items()]:
            page = self.must("list_object_versions", Prefix=key)
            lines = {line["VersionId"]: line for kind in ["Versions", "DeleteMarkers"] for line in page.get(kind, []) if line["Key"] == key}
            before = self.keys.get(key, [])
            newest = next((line for line in lines.values() if line["IsLatest"]), None)
            if changed and changed[0].id == "?":
                is_applied = bool(newest and not any(it.id == newest["VersionId"] for it in before))
                if newest and not self.is_versioned and changed[0].content:
                    response = self.must("get_object", Key=key)
                    is_applied = response["Body"] == body(changed[0].content) and bool(response.get("TagCount")) == bool(changed[0].tag)
            elif len(changed) == len(before) > 0:
                is_applied = self.must("get_object_tagging", Key=key)["TagSet"] == [{"Key": "t", "Value": changed[0].tag}]
            else:
                is_applied = len(lines) == len(changed)
            if is_applied:
                self.commit(key, newest and newest["VersionId"], newest and newest.get("ETag"))
            self.pending.pop(key, None)

    def step(self, may_be_unavailable: Callable[[], bool]) -> None:
        operations: list[Callable[[], None]] = [self.put, self.put, self.upload, self.post_form, self.copy, self.change_tags]
        operations += [self.delete, self.delete_version, self.delete_many]
        operations += [self.get, self.list_pages] * 8
        try:
            self.settle()
            self.random.choice(operations)()
        except Unavailable:
            if not may_be_unavailable():
                raise
            # A write whose connection was cut can still be completed.
            time.sleep(2)
        else:
            self.answers += 1
