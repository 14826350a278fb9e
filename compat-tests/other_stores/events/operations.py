"""Random requests that cause events. Each runs on both stores, with the same arguments."""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any

import urllib3

from .stores import Store

BUCKETS = "plain", "versioned", "suspended", "locked"
KEYS = "a.jpg", "in/a.jpg", "in/b c+d.txt", "in/deep/ä.jpg", "out/in/%41.png", "star*.jpg"
HEADERS: list[dict[str, Any]] = [{}, {"ContentType": "text/csv", "Metadata": {"query": "where id=?"}}, {"CacheControl": "no-cache", "Tagging": "a=b"}]


@dataclass
class Side:
    store: Store
    # Each key's version IDs, in the order of their creation.
    versions: dict[tuple[str, str], list[str]] = field(default_factory=dict)

    def create_buckets(self) -> None:
        for bucket in BUCKETS:
            self.store.s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
        for bucket, status in ("versioned", "Enabled"), ("suspended", "Enabled"), ("suspended", "Suspended"):
            self.store.set_versioning(bucket, status)


@dataclass
class Operation:
    name: str
    run: Callable[[Side], object]


class Generator:
    def __init__(self, random: Random) -> None:
        self.random = random
        # For each version of each key, whether it is a delete marker.
        self.histories: dict[tuple[str, str], list[bool]] = {}
        self.days = 0

    def next(self) -> Operation:
        bucket, key = place = self.random.choice(BUCKETS), self.random.choice(KEYS)
        history, named = self.histories.setdefault(place, []), {"Bucket": bucket, "Key": key}
        has_versions, exists = bucket in ("versioned", "locked"), history[-1:] == [False]
        kinds = ["put", "form", "upload"] + ["copy", "tag", "untag", "delete", "delete many"] * exists
        kinds += ["delete version"] * 2 * (bucket == "versioned" and bool(history)) + ["retain", "hold"] * 2 * (bucket == "locked" and exists)
        kind, headers, body = self.random.choice(kinds), self.random.choice(HEADERS), self.random.randbytes(self.random.choice([0, 5, 70_000]))
        at, self.days = self.random.randrange(len(history) or 1), self.days + 1
        until, hold = f"{2090 + self.days}-01-01T00:00:00Z", self.random.choice(["ON", "OFF"])

        def upload(s3: Any) -> Any:
            target = named | {"UploadId": s3.create_multipart_upload(**named, **headers)["UploadId"]}
            part = {"PartNumber": 2, "ETag": s3.upload_part(**target, PartNumber=2, Body=body)["ETag"]}
            return s3.complete_multipart_upload(**target, MultipartUpload={"Parts": [part]})

        def post(store: Store) -> Any:
            form = store.s3.generate_presigned_post(bucket, key, {"Content-Type": "image/png"}, [{"Content-Type": "image/png"}])
            response = urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("file", body or b"x")}, headers={"User-Agent": store.agent})
            assert response.status == 204, response.data
            return {"VersionId": response.headers.get("x-amz-version-id")}

        def run(side: Side) -> None:
            s3, versions = side.store.s3, side.versions.setdefault(place, [])
            calls: dict[str, Callable[[], Any]] = {
                "put": lambda: s3.put_object(**named, **headers, Body=body),
                "form": lambda: post(side.store),
                "upload": lambda: upload(s3),
                "copy": lambda: s3.copy_object(**named, CopySource=dict(named), MetadataDirective="REPLACE", ContentType="text/plain"),
                "tag": lambda: s3.put_object_tagging(**named, Tagging={"TagSet": [{"Key": "x", "Value": "y"}]}),
                "untag": lambda: s3.delete_object_tagging(**named),
                "retain": lambda: s3.put_object_retention(**named, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": until}),
                "hold": lambda: s3.put_object_legal_hold(**named, LegalHold={"Status": hold}),
                "delete": lambda: s3.delete_object(**named),
                "delete many": lambda: {"VersionId": s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key}]})["Deleted"][0].get("DeleteMarkerVersionId")},
                "delete version": lambda: s3.delete_object(**named, VersionId=versions.pop(at)),
            }
            response = calls[kind]()
            if has_versions and adds_version:
                versions.append(response["VersionId"])

        adds_version, name = kind in ("put", "form", "upload", "copy", "delete", "delete many"), kind
        if kind == "delete version" and history.pop(at):
            name = "delete marker"
        elif adds_version:
            history[:] = [*(history if has_versions else []), kind.startswith("delete")]
        return Operation(name, run)
