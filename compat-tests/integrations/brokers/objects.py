"""Writes, tags and deletes every kind of object, and collects the events in a form that two stores can share."""

import json
import ssl
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from importlib import import_module
from typing import Any

from harness import until

from .broker import Broker, Message

auth, awsrequest, credentials = (import_module(f"botocore.{name}") for name in ("auth", "awsrequest", "credentials"))
BUCKETS = "plain", "compressed", "locked"
CUSTOMER = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
KINDS: dict[str, dict[str, Any]] = {
    "bare": {},
    "headers": {"CacheControl": "no-cache", "ContentDisposition": "inline", "ContentEncoding": "gzip", "ContentLanguage": "de", "Expires": "2090-01-01"},
    "labels": {"ContentType": "text/csv", "Metadata": {"a_b-c": "d", "empty": ""}, "StorageClass": "REDUCED_REDUNDANCY", "Tagging": "a=b"},
    "sse-s3": {"ServerSideEncryption": "AES256"},
    "sse-kms": {"ServerSideEncryption": "aws:kms"},
    "sse-c": CUSTOMER,
}
LOCK = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": "2090-01-01", "ObjectLockLegalHoldStatus": "ON"}
TAGS = {"TagSet": [{"Key": "x", "Value": "y"}]}


def changes(s3: Any, bucket: str) -> Iterator[Any]:
    """Yields a response for each event."""
    suffix = ".txt" if bucket == "compressed" else ".jpg"
    source = {"Bucket": bucket, "Key": f"source{suffix}"}
    yield s3.put_object(**source, Body=bytes(300_000))
    for name, options in ({"lock": LOCK} if bucket == "locked" else KINDS).items():
        key, customer = {"Bucket": bucket, "Key": name + suffix}, CUSTOMER if name == "sse-c" else {}
        for size in 0, 5, 300_000:
            yield s3.put_object(**key, **options, Body=bytes(size))
        copied = s3.copy_object(**key, **options, CopySource=source, MetadataDirective="REPLACE")
        yield copied | copied["CopyObjectResult"]
        upload = key | customer | {"UploadId": s3.create_multipart_upload(**key, **options)["UploadId"]}
        parts = [{"PartNumber": n, "ETag": s3.upload_part(**upload, PartNumber=n, Body=bytes(size))["ETag"]} for n, size in ((1, 5 << 20), (2, 7))]
        completed = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        yield completed
        yield completed | s3.put_object_tagging(**key, Tagging=TAGS)
        yield s3.delete_object(**key)
    for status in () if bucket == "locked" else ("Enabled", "Suspended"):
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})
        yield (written := s3.put_object(**source, Body=bytes(9000)))
        yield s3.delete_object(**source)
        if status == "Enabled":
            yield written | s3.put_object_tagging(**source, VersionId=written["VersionId"], Tagging=TAGS)
        yield s3.delete_object(**source, VersionId=written.get("VersionId", "null"))


def listen(connection: HTTPConnection, url: str, login: tuple[str, str], is_minio: bool) -> Iterator[Any]:
    """The records of the stream that `mc watch` reads. minikv uses AWS's event names there."""
    more = "" if is_minio else "&events=s3%3AObjectTagging%3A%2A"
    request = awsrequest.AWSRequest("GET", f"{url}?events=s3%3AObjectCreated%3A%2A&events=s3%3AObjectRemoved%3A%2A{more}&ping=1")
    auth.S3SigV4Auth(credentials.Credentials(*login), "s3", "us-east-1").add_auth(request)
    connection.request("GET", "/" + request.url.split("/", 3)[3], headers=dict(request.headers))
    response = connection.getresponse()
    assert response.status == 200, response.read()
    return (record for line in response for record in json.loads(line)["Records"] or [])


def record_of(message: Message) -> Any:
    body = message["body"]
    (record,) = body[0]["Event"] if isinstance(body, list) else body["Records"]
    return record


def normalize(record: Any, response: Any) -> None:
    """Replaces random values that match the response."""
    found = record["s3"]["object"]
    if found.get("versionId", "null") != "null":
        assert found["versionId"] == response["VersionId"], (found, response)
        found["versionId"] = "random"
    if "eTag" in found:
        # MinIO omits a size of 0.
        found.setdefault("size", 0)
        assert found["eTag"] == response["ETag"].strip('"'), (found, response)
        if found["key"].startswith(("sse-kms", "sse-c")):
            found["eTag"] = "random"


def events(broker: Broker, s3: Any, login: tuple[str, str]) -> Iterator[Message]:
    """Each change's message, with the object that a listener gets for it."""
    scheme, address = s3.meta.endpoint_url.split("://")
    trust = ssl.create_default_context(cafile=broker.home / "ca.crt")
    for bucket in BUCKETS:
        with closing(HTTPSConnection(address, context=trust) if scheme == "https" else HTTPConnection(address)) as connection:
            stream = listen(connection, f"{s3.meta.endpoint_url}/{bucket}", login, is_minio=scheme == "https")
            for response in changes(s3, bucket):
                (message,) = until("the event arrives", broker.receive, 90, 0.02)
                streamed = next(stream)
                for record in record_of(message), streamed:
                    normalize(record, response)
                # minikv shows no locks to a listener.
                yield message | ({} if bucket == "locked" else {"streamed": streamed["s3"]["object"]})
