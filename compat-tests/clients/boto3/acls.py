"""Tests ACLs as boto3 sends them, between two mutually untrusted tenants, on a dedicated server."""

import json
import os
import pathlib
import subprocess

import boto3
import botocore
import botocore.config
from botocore.exceptions import ClientError

from clients import recording
from harness import Server

BUCKET = "photos"
STORE = pathlib.Path(os.environ["WORK"]) / "acls"
MINIKV = os.environ["MINIKV_BIN"]
EVERYBODY = "http://acs.amazonaws.com/groups/global/AllUsers"
# Addresses and keys of the server that the other tests use.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "MINIKV_", "ENDPOINT"))}


def minikv(*arguments: str) -> dict:
    said = subprocess.run([MINIKV, *arguments, "--data-dir", STORE, "--json"], env=ENVIRONMENT, check=True, capture_output=True, text=True).stdout
    return json.loads(said)


def client(**arguments):
    return boto3.client("s3", endpoint_url=f"http://{server.s3}", region_name="us-east-1", **arguments)


def user_of(tenant: str):
    """A user in a new tenant, with all of that tenant's permissions."""
    minikv("tenant", "create", tenant)
    minikv("user", "create", "ann", "--tenant", tenant, "--policy", "readwrite")
    key = minikv("access-key", "create", "--user", "ann", "--tenant", tenant)
    return client(aws_access_key_id=key["access_key"], aws_secret_access_key=key["secret_key"])


def code_of(call, **arguments) -> str:
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "no error"


def id_of(user) -> str:
    return user.list_buckets()["Owner"]["ID"]


def ownership_controls_enable_acls():
    owner.create_bucket(Bucket=BUCKET)
    owner.put_object(Bucket=BUCKET, Key="old", Body=b"hello")
    refused = "AccessControlListNotSupported"
    assert code_of(owner.put_object, Bucket=BUCKET, Key="open", Body=b"hello", ACL="public-read") == refused
    for ownership in ["BucketOwnerPreferred", "BucketOwnerEnforced", "ObjectWriter"]:
        owner.put_bucket_ownership_controls(Bucket=BUCKET, OwnershipControls={"Rules": [{"ObjectOwnership": ownership}]})
        told = owner.get_bucket_ownership_controls(Bucket=BUCKET)["OwnershipControls"]["Rules"]
        assert told == [{"ObjectOwnership": ownership}], told
    owner.create_bucket(Bucket="made-with-acls", ObjectOwnership="ObjectWriter", ACL="public-read")
    assert anonymous.list_objects_v2(Bucket="made-with-acls")["KeyCount"] == 0


def an_object_is_public_when_its_writer_says_so():
    owner.put_object(Bucket=BUCKET, Key="open", Body=b"hello", ACL="public-read")
    assert anonymous.get_object(Bucket=BUCKET, Key="open")["Body"].read() == b"hello"
    assert code_of(anonymous.get_object, Bucket=BUCKET, Key="old") == "AccessDenied"
    assert code_of(anonymous.list_objects_v2, Bucket=BUCKET) == "AccessDenied"
    owner.put_object_acl(Bucket=BUCKET, Key="open", ACL="private")
    assert code_of(anonymous.get_object, Bucket=BUCKET, Key="open") == "AccessDenied"


def a_grant_lets_in_another_tenant():
    other = id_of(stranger)
    assert code_of(stranger.get_object, Bucket=BUCKET, Key="old") == "AccessDenied"
    owner.put_object_acl(Bucket=BUCKET, Key="old", GrantRead=f'id="{other}"')
    assert stranger.get_object(Bucket=BUCKET, Key="old")["Body"].read() == b"hello"
    assert code_of(anonymous.get_object, Bucket=BUCKET, Key="old") == "AccessDenied"
    assert code_of(stranger.put_object, Bucket=BUCKET, Key="old", Body=b"x") == "AccessDenied"
    owner.put_bucket_acl(Bucket=BUCKET, GrantWrite=f'id="{other}"')
    stranger.put_object(Bucket=BUCKET, Key="theirs", Body=b"x")
    assert code_of(owner.get_object, Bucket=BUCKET, Key="theirs") == "AccessDenied"
    stranger.put_object_acl(Bucket=BUCKET, Key="theirs", ACL="bucket-owner-full-control")
    assert owner.get_object(Bucket=BUCKET, Key="theirs")["Body"].read() == b"x"


def an_acl_comes_back_as_it_was_put():
    everybody = {"Grantee": {"Type": "Group", "URI": EVERYBODY}, "Permission": "READ"}
    for get, put, what in [
        (owner.get_bucket_acl, owner.put_bucket_acl, {"Bucket": BUCKET}),
        (owner.get_object_acl, owner.put_object_acl, {"Bucket": BUCKET, "Key": "old"}),
    ]:
        acl = get(**what)
        policy = {"Owner": acl["Owner"], "Grants": [*acl["Grants"], everybody]}
        put(**what, AccessControlPolicy=policy)
        again = get(**what)
        assert {"Owner": again["Owner"], "Grants": again["Grants"]} == policy, again
    assert anonymous.list_objects_v2(Bucket=BUCKET)["KeyCount"] == 3


def what_cannot_be_granted_is_refused():
    mail = {"GrantRead": 'emailAddress="a@b.c"'}
    assert code_of(owner.put_object_acl, Bucket=BUCKET, Key="old", **mail) == "UnresolvableGrantByEmailAddress"
    enforced = {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}
    in_the_way = "InvalidBucketAclWithObjectOwnership"
    assert code_of(owner.put_bucket_ownership_controls, Bucket=BUCKET, OwnershipControls=enforced) == in_the_way
    owner.put_public_access_block(Bucket=BUCKET, PublicAccessBlockConfiguration={"BlockPublicAcls": True, "IgnorePublicAcls": True})
    assert code_of(owner.put_object, Bucket=BUCKET, Key="new", Body=b"x", ACL="public-read") == "AccessDenied"
    assert code_of(anonymous.get_object, Bucket=BUCKET, Key="old") == "AccessDenied"


PROMISES = [
    ownership_controls_enable_acls, an_object_is_public_when_its_writer_says_so, a_grant_lets_in_another_tenant,
    an_acl_comes_back_as_it_was_put, what_cannot_be_granted_is_refused,
]

server = Server(MINIKV, STORE.parent, STORE.name, ENVIRONMENT)
server.start("--data-dir", str(STORE))
try:
    owner, stranger = user_of("studio"), user_of("press")
    anonymous = client(config=botocore.config.Config(signature_version=botocore.UNSIGNED))
    recording.run("boto3", boto3.__version__, PROMISES)
finally:
    server.stop()
