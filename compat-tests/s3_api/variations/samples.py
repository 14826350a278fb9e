"""Valid requests, as the S3 reference spells them, for the operations that both servers have."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from urllib.parse import parse_qsl

from .client import Request
from .fixtures import ETAG, PART_LIST, Bucket, Fixture, NewUpload, Object, Setting, Upload

PAST, FUTURE, UNTIL = "Thu, 04 May 2023 09:00:00 GMT", "Tue, 04 May 2060 09:00:00 GMT", "2060-05-04T00:00:00Z"
ETAG_CONDITIONS = [("if-match", ETAG), ("if-match", f'"{"a" * 32}"'), ("if-none-match", ETAG), ("if-none-match", "*")]
CONDITIONS = [*ETAG_CONDITIONS, ("if-unmodified-since", PAST), ("if-unmodified-since", FUTURE), ("if-modified-since", FUTURE)]
ATTRIBUTES = {
    "content-type": "text/plain",
    "cache-control": "no-cache",
    "content-disposition": "inline",
    "content-encoding": "gzip",
    "content-language": "en",
    "expires": FUTURE,
    "x-amz-meta-color": "red",
    "x-amz-tagging": "a=1&b=2",
    "x-amz-storage-class": "REDUCED_REDUNDANCY",
    "x-amz-acl": "private",
}
RETENTION = {"x-amz-object-lock-mode": "GOVERNANCE", "x-amz-object-lock-retain-until-date": UNTIL}
LOCK = RETENTION | {"x-amz-object-lock-legal-hold": "ON"}
SOURCE = {"x-amz-copy-source": "/read/k"}
TAG = "<Tag><Key>color</Key><Value>red</Value></Tag>"
TAGS = f"<Tagging><TagSet>{TAG}</TagSet></Tagging>"
RULES = [
    "<Filter><Prefix>logs/</Prefix></Filter><Expiration><Days>30</Days></Expiration>",
    f"<Filter><And><Prefix>logs/</Prefix>{TAG}<ObjectSizeLessThan>500</ObjectSizeLessThan></And></Filter><Expiration><Date>{UNTIL}</Date></Expiration>",
    (
        "<Prefix>logs/</Prefix><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"
        "<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>"
    ),
]
STATEMENT = {"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::settings/public/*"]}


@dataclass(eq=False)
class Sample:
    operation: str
    fixture: Fixture
    request: Request
    # If set, only this header or parameter is varied.
    focus: str = ""


def request(line: str, headers: dict[str, str] | None = None, body: str = "") -> Request:
    method, target = line.split()
    path, _, query = target.partition("?")
    return Request(method, path, dict(parse_qsl(query, keep_blank_values=True)), headers or {}, body)


def nested(path: str, content: str) -> str:
    for name in reversed(path.split("/")):
        content = f"<{name}>{content}</{name}>"
    return content


def with_each(sample: Sample, headers: list[tuple[str, str]]) -> Iterator[Sample]:
    yield sample
    for name, value in headers:
        yield replace(sample, request=replace(sample.request, headers=sample.request.headers | {name: value}), focus=name)


def reads() -> Iterator[Sample]:
    for operation, method in (("GetObject", "GET"), ("HeadObject", "HEAD")):
        yield from with_each(Sample(operation, Fixture(), request(f"{method} /read/k")), [*CONDITIONS, ("range", "bytes=2-5"), ("range", "bytes=-3")])
        yield Sample(operation, Fixture(), request(f"{method} /read/absent", {"if-match": ETAG}), "if-match")
    yield Sample("GetObjectAttributes", Fixture(), request("GET /read/k?attributes", {"x-amz-object-attributes": "ETag,ObjectSize", "x-amz-max-parts": "5"}))
    for operation, line in [
        ("GetObject", "GET /read/k?versionId=null&partNumber=1&response-content-type=text/html"),
        ("GetObjectTagging", "GET /read/k?tagging&versionId=null"),
        ("GetObjectAcl", "GET /read/k?acl"),
        ("ListBuckets", "GET /"),
        ("HeadBucket", "HEAD /read"),
        ("GetBucketLocation", "GET /read?location"),
        ("GetBucketAcl", "GET /read?acl"),
        ("GetBucketVersioning", "GET /locked?versioning"),
        ("GetObjectLockConfiguration", "GET /locked?object-lock"),
        ("ListObjects", "GET /read?prefix=d/&delimiter=/&max-keys=2&marker=d/1&encoding-type=url"),
        ("ListObjectsV2", "GET /read?list-type=2&prefix=d/&delimiter=/&max-keys=2&start-after=d/1&fetch-owner=true"),
        ("ListObjectVersions", "GET /read?versions&prefix=d/&max-keys=2&encoding-type=url"),
    ]:
        yield Sample(operation, Fixture(), request(line))


def objects() -> Iterator[Sample]:
    new, tagged = Object(exists=False), Object(headers=(("x-amz-tagging", "old=1"),))
    extras = [("x-amz-checksum-crc32", "a+NERQ=="), ("content-md5", "Iq9kXRhZy1ym2gxITx836g=="), ("x-amz-server-side-encryption", "AES256")]
    put = request("PUT /write/$KEY", body="new")
    yield from with_each(Sample("PutObject", new, put), [*ATTRIBUTES.items(), *extras, ("if-none-match", "*"), ("if-match", ETAG)])
    yield from with_each(Sample("PutObject", Object(), put), [*ETAG_CONDITIONS, ("if-unmodified-since", PAST)])
    yield from with_each(Sample("CopyObject", new, request("PUT /write/$KEY", SOURCE)), [(f"x-amz-copy-source-{name}", value) for name, value in CONDITIONS])
    replacing = {"x-amz-metadata-directive": "REPLACE", "x-amz-meta-color": "red", "x-amz-tagging-directive": "REPLACE", "x-amz-tagging": "a=1"}
    yield Sample("CopyObject", new, request("PUT /write/$KEY", SOURCE | replacing))
    yield from with_each(Sample("DeleteObject", Object(), request("DELETE /write/$KEY?versionId=null")), ETAG_CONDITIONS[:2])
    keys = "<Delete><Quiet>true</Quiet><Object><Key>$KEY</Key><VersionId>null</VersionId></Object></Delete>"
    yield Sample("DeleteObjects", Object(), request("POST /write?delete", body=keys))
    yield Sample("PutObjectTagging", tagged, request("PUT /write/$KEY?tagging", body=TAGS))
    yield Sample("DeleteObjectTagging", tagged, request("DELETE /write/$KEY?tagging"))
    yield Sample("PutObjectAcl", Object(), request("PUT /write/$KEY?acl", {"x-amz-acl": "private"}))


def locks() -> Iterator[Sample]:
    path = "/locked/$KEY"
    yield Sample("PutObject", Object(path, exists=False), request(f"PUT {path}", LOCK, "new"))
    retention = f"<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{UNTIL}</RetainUntilDate></Retention>"
    yield Sample("PutObjectRetention", Object(path), request(f"PUT {path}?retention", body=retention))
    yield Sample("PutObjectLegalHold", Object(path), request(f"PUT {path}?legal-hold", body=nested("LegalHold/Status", "ON")))
    yield Sample("GetObjectRetention", Object(path, tuple(LOCK.items())), request(f"GET {path}?retention"))
    yield Sample("GetObjectLegalHold", Object(path, tuple(LOCK.items())), request(f"GET {path}?legal-hold"))
    bypass = "x-amz-bypass-governance-retention"
    yield Sample("DeleteObject", Object(path, tuple(RETENTION.items())), request(f"DELETE {path}?versionId=$VERSION", {bypass: "true"}), bypass)


def uploads() -> Iterator[Sample]:
    upload, target = Upload(exists=False), "/write/$KEY?uploadId=$UPLOAD"
    yield Sample("CreateMultipartUpload", NewUpload(exists=False), request("POST /write/$KEY?uploads", ATTRIBUTES))
    yield Sample("CreateMultipartUpload", NewUpload(), request("POST /write/$KEY?uploads", {"if-none-match": "*"}), "if-none-match")
    yield Sample("UploadPart", upload, request(f"PUT {target}&partNumber=2", body="new"))
    conditions = [("x-amz-copy-source-range", "bytes=2-5"), ("x-amz-copy-source-if-match", ETAG), ("x-amz-copy-source-if-unmodified-since", PAST)]
    yield from with_each(Sample("UploadPartCopy", upload, request(f"PUT {target}&partNumber=2", SOURCE)), conditions)
    yield from with_each(Sample("CompleteMultipartUpload", Upload(), request(f"POST {target}", body=PART_LIST)), ETAG_CONDITIONS)
    yield Sample("AbortMultipartUpload", upload, request(f"DELETE {target}"))
    yield Sample("ListParts", upload, request(f"GET {target}&max-parts=5&part-number-marker=0"))
    yield Sample("ListMultipartUploads", upload, request("GET /write?uploads&prefix=$KEY&max-uploads=5"), "?max-uploads")


def buckets() -> Iterator[Sample]:
    location = nested("CreateBucketConfiguration/LocationConstraint", "us-east-1")
    yield Sample("CreateBucket", Bucket(exists=False), request("PUT /new", {"x-amz-bucket-object-lock-enabled": "true"}, location))
    yield Sample("DeleteBucket", Bucket(exists=True), request("DELETE /new"))
    for name, bodies in {
        "Tagging": [TAGS],
        "Lifecycle": [nested("LifecycleConfiguration/Rule", f"<ID>rule</ID><Status>Enabled</Status>{rule}") for rule in RULES],
        "Encryption": [nested("ServerSideEncryptionConfiguration/Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm", "AES256")],
        "Policy": [json.dumps({"Version": "2012-10-17", "Statement": [STATEMENT]})],
    }.items():
        get, put, delete = (request(f"{method} /settings?{name.lower()}") for method in ("GET", "PUT", "DELETE"))
        for body in bodies:
            yield Sample(f"PutBucket{name}", Setting(delete), replace(put, body=body))
        yield Sample(f"GetBucket{name}", Setting(replace(put, body=bodies[0])), get)
        yield Sample(f"DeleteBucket{name}", Setting(replace(put, body=bodies[0])), delete)
    enabled, default = nested("ObjectLockEnabled", "Enabled"), nested("Rule/DefaultRetention", "<Mode>GOVERNANCE</Mode><Days>3</Days>")
    for operation, line, root, before, after in [
        ("PutBucketVersioning", "PUT /versioning?versioning", "VersioningConfiguration/Status", "Suspended", "Enabled"),
        ("PutObjectLockConfiguration", "PUT /defaults?object-lock", "ObjectLockConfiguration", enabled, enabled + default),
    ]:
        yield Sample(operation, Setting(request(line, body=nested(root, before))), request(line, body=nested(root, after)))


SAMPLES = [*reads(), *objects(), *locks(), *uploads(), *buckets()]
