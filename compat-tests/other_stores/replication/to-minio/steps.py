"""The steps of run.sh that need an S3 client: steps.py write | replicated | changed | imported."""

import datetime
import json
import os
import subprocess
import sys

import boto3
from botocore.config import Config

from harness import poll

MIB = 1 << 20
BUCKET = os.environ["BUCKET"]
AWAY_BUCKET = f"{BUCKET}-away"
# Without a checksum from the client, minikv stores CRC64NVME.
CONFIG = Config(request_checksum_calculation="when_required", response_checksum_validation="when_required")
here = boto3.client("s3", endpoint_url=os.environ["ENDPOINT"], config=CONFIG)
away = boto3.client(
    "s3",
    endpoint_url=os.environ["AWAY"],
    aws_access_key_id=os.environ["AWAY_KEY"],
    aws_secret_access_key=os.environ["AWAY_SECRET"],
    verify=os.environ["AWAY_CA"],
    config=CONFIG,
)


def upload(key, sizes, algorithm=None):
    checksum = {"ChecksumAlgorithm": algorithm} if algorithm else {}
    name = {"Bucket": BUCKET, "Key": key}
    name["UploadId"] = here.create_multipart_upload(**name, **checksum)["UploadId"]
    parts = []
    for number, size in sizes.items():
        part = here.upload_part(**name, **checksum, PartNumber=number, Body=os.urandom(size))
        fields = ["ETag", f"Checksum{algorithm}"] if algorithm else ["ETag"]
        parts.append({"PartNumber": number, **{field: part[field] for field in fields}})
    here.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})


def write():
    here.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
    away.create_bucket(Bucket=AWAY_BUCKET, ObjectLockEnabledForBucket=True)
    rule = {
        "ID": "all",
        "Priority": 1,
        "Status": "Enabled",
        "Filter": {},
        "DeleteMarkerReplication": {"Status": "Enabled"},
        "Destination": {"Bucket": f"arn:minikv:replication::minio:{AWAY_BUCKET}"},
    }
    here.put_bucket_replication(Bucket=BUCKET, ReplicationConfiguration={"Role": "", "Rules": [rule]})
    until = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
    for key, size, more in [
        ("65MiB", 65 * MIB, {}),
        ("empty", 0, {}),
        ("full-metadata", 3 * MIB, {"Metadata": {"a": "x" * 2030}}),
        ("infrequent", 3 * MIB, {"StorageClass": "STANDARD_IA"}),
        ("sha512", 5, {"ChecksumAlgorithm": "SHA512"}),
        ("locked", 5, {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": until, "ChecksumAlgorithm": "CRC32"}),
        ("deleted", 5, {}),
    ]:
        here.put_object(Bucket=BUCKET, Key=key, Body=os.urandom(size), **more)
    here.delete_object(Bucket=BUCKET, Key="deleted")
    upload("gaps", {2: 5 * MIB, 5: 5 * MIB + 1, 9: 7})
    upload("empty-last-part", {1: 5 * MIB + 1, 2: 0})
    for algorithm in ["CRC32", "SHA256", "SHA512"]:
        upload(f"parts-{algorithm}", {1: 5 * MIB, 2: 7}, algorithm)


def wait_until_nothing_waits():
    command = [os.environ["MINIKV_BIN"], "replication", "status", "--json", "--data-dir", os.environ["STORE"]]
    status = None

    def is_drained():
        nonlocal status
        status = json.loads(subprocess.check_output(command))
        assert status["failed"] == 0, status
        return status["waiting"] == 0

    assert poll(is_drained, 90, 0.5), status


def versions(client, bucket):
    listed = client.list_object_versions(Bucket=bucket)
    objects = [(line["Key"], line["Size"], line["ETag"]) for line in listed["Versions"]]
    return objects + [(line["Key"], 0, "") for line in listed["DeleteMarkers"]]


def replicated():
    wait_until_nothing_waits()
    ours, theirs = versions(here, BUCKET), versions(away, AWAY_BUCKET)
    # The large object is sent in parts, which changes its ETag.
    assert ours[1:] == theirs[1:] and len(ours) == 13, set(ours) ^ set(theirs)
    for key in {key for key, _, _ in ours} - {"deleted"}:
        source, replica = here.get_object(Bucket=BUCKET, Key=key), away.get_object(Bucket=AWAY_BUCKET, Key=key)
        assert source["Body"].read() == replica["Body"].read(), key
        assert source["Metadata"].items() <= replica["Metadata"].items(), key
        assert source.get("ObjectLockMode") == replica.get("ObjectLockMode"), key


def changed():
    tag = {"Key": "late", "Value": "1"}
    here.put_object_tagging(Bucket=BUCKET, Key="full-metadata", Tagging={"TagSet": [tag]})
    here.put_object_legal_hold(Bucket=BUCKET, Key="full-metadata", LegalHold={"Status": "ON"})
    wait_until_nothing_waits()
    assert tag in away.get_object_tagging(Bucket=AWAY_BUCKET, Key="full-metadata")["TagSet"]
    assert away.get_object_legal_hold(Bucket=AWAY_BUCKET, Key="full-metadata")["LegalHold"]["Status"] == "ON"
    # For the import: MinIO returns this with "ID", and with the actions in any order.
    actions = ["s3:PutObject", "s3:GetObject", "s3:DeleteObject", "s3:GetObjectTagging"]
    statement = {"Effect": "Deny", "Principal": "*", "Action": actions, "Resource": f"arn:aws:s3:::{AWAY_BUCKET}/none/*"}
    away.put_bucket_policy(Bucket=AWAY_BUCKET, Policy=json.dumps({"Id": "kept", "Version": "2012-10-17", "Statement": [statement]}))


def imported():
    ours, theirs = versions(here, AWAY_BUCKET), versions(away, AWAY_BUCKET)
    assert ours == theirs, set(ours) ^ set(theirs)
    assert json.loads(here.get_bucket_policy(Bucket=AWAY_BUCKET)["Policy"])["Id"] == "kept"
    assert here.head_object(Bucket=AWAY_BUCKET, Key="full-metadata")["ObjectLockLegalHoldStatus"] == "ON"


if __name__ == "__main__":
    {"write": write, "replicated": replicated, "changed": changed, "imported": imported}[sys.argv[1]]()
