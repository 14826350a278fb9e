"""Compares the decisions for every operation, under an Allow and a Deny of each of MinIO's actions."""

from collections.abc import Iterator
from dataclasses import replace
from xml.etree import ElementTree

from .accounts import put_policy, sealed
from .client import Client, Key, Request, admin_call
from .generate import Statement, rule
from .routes import BUCKET, KEPT, SCRATCH, SOURCE, operations

USER = Key("operations", "password-of-operations")
# The actions that MinIO checks for a request without a version ID, and wildcards that also match actions which it lacks.
ACTIONS = """
    AbortMultipartUpload CreateBucket DeleteBucket DeleteBucketCors DeleteBucketPolicy DeleteObject DeleteObjectTagging GetBucketCors GetBucketLocation
    GetBucketNotification GetBucketObjectLockConfiguration GetBucketPolicy GetBucketPolicyStatus GetBucketTagging GetBucketVersioning GetEncryptionConfiguration
    GetLifecycleConfiguration GetObject GetObjectAttributes GetObjectLegalHold GetObjectRetention GetObjectTagging GetReplicationConfiguration ListAllMyBuckets
    ListBucket ListBucketMultipartUploads ListBucketVersions ListMultipartUploadParts PutBucketCors PutBucketNotification PutBucketObjectLockConfiguration
    PutBucketPolicy PutBucketTagging PutBucketVersioning PutEncryptionConfiguration PutLifecycleConfiguration PutObject PutObjectLegalHold PutObjectRetention
    PutObjectTagging PutReplicationConfiguration RestoreObject Get* Put* Delete* GetObject* PutObject*
"""
# MinIO lacks these sub-resources, and takes a DELETE of one for DeleteBucket.
MISSING = {"analytics", "intelligent-tiering", "inventory", "metrics", "ownershipControls", "publicAccessBlock"}
# For these operations and policies, minikv decides differently. Each name is a row of the table in docs/reference/minio.md.
INTENDED = {
    ("ListObjectVersions", "Deny ListBucketVersions"): "Version actions",
    ("GetObjectAcl", "Deny GetObject*"): "Denials with wildcards",
    ("PutObjectAcl", "Deny PutObject*"): "Denials with wildcards",
    ("DeleteBucketWebsite", "Deny Delete*"): "Denials with wildcards",
    ("DeleteBucketCors", "Allow PutBucketCors"): "Watching, and deleting CORS rules",
    ("DeleteBucketCors", "Allow Put*"): "Watching, and deleting CORS rules",
    ("DeleteBucketCors", "Deny PutBucketCors"): "Watching, and deleting CORS rules",
    ("DeleteBucketCors", "Deny Put*"): "Watching, and deleting CORS rules",
}


def policies() -> Iterator[tuple[str, list[Statement]]]:
    everything = rule("Allow", "*", "*")
    yield "Allow * on a folder", [rule("Allow", "*", f"{BUCKET}/home/*")]
    yield "Deny * on the bucket", [everything, rule("Deny", "*", BUCKET)]
    for action in ACTIONS.split():
        yield f"Allow {action}", [rule("Allow", action, "*")]
        yield f"Deny {action}", [everything, rule("Deny", action, "*")]


def is_denied(server: Client, request: Request) -> bool:
    """Many requests fail for another reason once they are authorized."""
    status, body = server.send(request, USER)
    return b"<Code>AccessDenied<" in body or (status == 403 and not body)


def prepare(server: Client) -> dict[str, Request]:
    """Creates a user without permissions, and what its requests refer to."""
    server.require(Request("PUT", f"/{BUCKET}", headers={"x-amz-bucket-object-lock-enabled": "true"}))
    for path in (KEPT, SOURCE):
        server.require(Request("PUT", path, body=b"x"))
    server.require(put_policy(USER.name, []))
    server.require(admin_call("PUT", "add-user", sealed({"secretKey": USER.secret, "status": "enabled"}), accessKey=USER.name))
    server.require(admin_call("PUT", "set-user-or-group-policy", policyName=USER.name, userOrGroup=USER.name, isGroup="false"))
    # The source of a part is authorized only if the upload exists.
    upload = ElementTree.fromstring(server.require(Request("POST", SCRATCH, {"uploads": ""}))).findtext("{*}UploadId", "")
    requests = operations()
    return requests | {"UploadPartCopy": replace(requests["UploadPartCopy"], query={"uploadId": upload, "partNumber": "1"})}


def model(minio: Client, name: str, request: Request) -> str:
    """The operation of MinIO that decides for this one. MinIO does not authorize an operation that it lacks."""
    if not MISSING & request.query.keys() and is_denied(minio, request):
        return name
    return "GetBucketPolicy" if request.method == "GET" else "PutBucketPolicy"


def compare(minio: Client, minikv: Client) -> Iterator[tuple[str, str]]:
    """Yields the outcome of each decision, and its description."""
    of_minio, requests = prepare(minio), prepare(minikv)
    invalid = [name for name, request in requests.items() if not is_denied(minikv, request)]
    assert not invalid, f"{invalid} do not reach authorization; give them valid requests in routes.py"
    models = {name: model(minio, name, request) for name, request in of_minio.items()}
    for policy, statements in policies():
        for server in (minio, minikv):
            server.require(put_policy(USER.name, statements))
        theirs = {name: is_denied(minio, of_minio[name]) for name in sorted(set(models.values()))}
        for name, request in requests.items():
            ours = is_denied(minikv, request)
            if ours == theirs[models[name]]:
                outcome = f"operations: {'denied' if ours else 'allowed'}"
            else:
                outcome = f"intended: {INTENDED[name, policy]}" if (name, policy) in INTENDED else "failed"
            yield outcome, f"only minikv {'denies' if ours else 'allows'} {name} (MinIO's {models[name]}) under {policy}"
