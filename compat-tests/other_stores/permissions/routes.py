"""One request for each operation in the gateway's route table, so that a new operation is compared without further work."""

import base64
import hashlib
import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from .client import Request

ROUTE_TABLE = Path(__file__).parents[3] / "gateway/s3/src/route_table.rs"
BUCKET = "routes"
# No request deletes the first one, or changes the second one.
KEPT, SOURCE, SCRATCH = (f"/{BUCKET}/home/{name}" for name in ("kept", "source", "scratch"))
METHODS = {"Get": "GET", "List": "GET", "Head": "HEAD", "Put": "PUT", "Copy": "PUT", "Upload": "PUT", "Delete": "DELETE", "Abort": "DELETE"}
OTHER_METHODS = {"CreateBucket": "PUT", "DeleteObjects": "POST"}


def xml(path: str, content: str = "") -> str:
    for name in reversed(path.split("/")):
        content = f"<{name}>{content}</{name}>"
    return content


TAGS = xml("Tagging/TagSet/Tag", "<Key>a</Key><Value>b</Value>")
# A server may parse a document before it authorizes the request, so each one must be valid.
BODIES = {
    "CompleteMultipartUpload": xml("CompleteMultipartUpload/Part", f"<PartNumber>1</PartNumber><ETag>{'a' * 32}</ETag>"),
    "DeleteObjects": xml("Delete/Object/Key", "home/scratch"),
    "PutBucketAccelerateConfiguration": xml("AccelerateConfiguration/Status", "Suspended"),
    "PutBucketCors": xml("CORSConfiguration/CORSRule", "<AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin>"),
    "PutBucketEncryption": xml("ServerSideEncryptionConfiguration/Rule/ApplyServerSideEncryptionByDefault/SSEAlgorithm", "AES256"),
    "PutBucketLifecycleConfiguration": xml("LifecycleConfiguration/Rule", "<Filter/><Status>Enabled</Status>" + xml("Expiration/Days", "9")),
    "PutBucketLogging": xml("BucketLoggingStatus"),
    "PutBucketNotificationConfiguration": xml("NotificationConfiguration"),
    "PutBucketOwnershipControls": xml("OwnershipControls/Rule/ObjectOwnership", "BucketOwnerEnforced"),
    "PutBucketPolicy": "{}",
    "PutBucketReplication": xml(
        "ReplicationConfiguration",
        "<Role/><Rule><Filter/><Priority>1</Priority><Status>Enabled</Status>"
        f"{xml('DeleteMarkerReplication/Status', 'Disabled')}{xml('Destination/Bucket', 'arn:aws:s3:::none')}</Rule>",
    ),
    "PutBucketRequestPayment": xml("RequestPaymentConfiguration/Payer", "BucketOwner"),
    "PutBucketTagging": TAGS,
    "PutBucketVersioning": xml("VersioningConfiguration/Status", "Enabled"),
    "PutBucketWebsite": xml("WebsiteConfiguration/IndexDocument/Suffix", "index.html"),
    "PutObjectLegalHold": xml("LegalHold/Status", "OFF"),
    "PutObjectLockConfiguration": xml("ObjectLockConfiguration/ObjectLockEnabled", "Enabled"),
    "PutObjectRetention": xml("Retention", "<Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00Z</RetainUntilDate>"),
    "PutObjectTagging": TAGS,
    "PutPublicAccessBlock": xml("PublicAccessBlockConfiguration/BlockPublicAcls", "false"),
    "RestoreObject": xml("RestoreRequest/Days", "1"),
}
HEADERS = {
    "CopyObject": {"x-amz-copy-source": SOURCE},
    "GetObjectAttributes": {"x-amz-object-attributes": "ETag"},
    "PutBucketAcl": {"x-amz-acl": "private"},
    "PutObjectAcl": {"x-amz-acl": "private"},
    "UploadPartCopy": {"x-amz-copy-source": SOURCE},
}


def request(name: str, sub_resource: str, is_on_object: bool, selectors: str) -> Request:
    method = OTHER_METHODS.get(name) or next((method for verb, method in METHODS.items() if name.startswith(verb)), "POST")
    query = {sub_resource: ""} if sub_resource else {}
    if "uploadId" in selectors:
        query |= {"uploadId": "0" * 32} | ({"partNumber": "1"} if "partNumber" in selectors else {})
    if name == "ListObjectsV2":
        query["list-type"] = "2"
    if sub_resource in ("analytics", "intelligent-tiering", "inventory", "metrics") and not name.startswith("List"):
        query["id"] = "one"
    path = "/" if name == "ListBuckets" else f"/{BUCKET}"
    if is_on_object:
        path = KEPT if sub_resource or method in ("GET", "HEAD") else SCRATCH
    body = BODIES.get(name, "").encode()
    digest = {"content-md5": base64.b64encode(hashlib.md5(body).digest()).decode()} if body else {}
    return Request(method, path, query, HEADERS.get(name, {}) | digest, body)


def of_route_table() -> Iterator[tuple[str, Request]]:
    sub_resource, level = "", ""
    token = r'sub_resource\("([\w-]+)"\)|\.on_(bucket|object)\(|\broute\(\s*"(\w+)",\s*Action::\w+,?\s*\)(\.with\(.*?\))?'
    for new_sub_resource, new_level, name, selectors in re.findall(token, ROUTE_TABLE.read_text()):
        sub_resource, level = new_sub_resource or sub_resource, new_level or level
        if name:
            is_on_object = level == "object" if sub_resource else not re.search("Bucket|ListObjects", name)
            yield name, request(name, sub_resource, is_on_object, selectors)


def operations() -> dict[str, Request]:
    found = dict(of_route_table())
    assert len(found) == len(re.findall(r'\broute\(\s*"', ROUTE_TABLE.read_text())), f"cannot read every route in {ROUTE_TABLE}"
    found["CreateBucket with object lock"] = replace(found["CreateBucket"], headers={"x-amz-bucket-object-lock-enabled": "true"})
    return found
