"""Tests temporary credentials as boto3 obtains and uses them. Each function below is one check."""

import json
import os
import subprocess
import urllib.error
import urllib.request

import boto3
import botocore.config
from botocore.exceptions import ClientError

from clients import recording

ENDPOINT = os.environ["ENDPOINT"]
BUCKET = os.environ["BUCKET"] + "-sessions"
s3 = boto3.client("s3", endpoint_url=ENDPOINT)
sts = boto3.client("sts", endpoint_url=ENDPOINT)
READ_ONLY = {
    "Version": "2012-10-17",
    "Statement": {"Effect": "Allow", "Action": ["s3:GetObject", "s3:ListBucket"], "Resource": [f"arn:aws:s3:::{BUCKET}", f"arn:aws:s3:::{BUCKET}/*"]},
}


def code_of(call, **arguments) -> str:
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "no error"


def client_of(credentials, **config):
    return boto3.client(
        "s3",
        endpoint_url=ENDPOINT,
        aws_access_key_id=credentials["AccessKeyId"],
        aws_secret_access_key=credentials["SecretAccessKey"],
        aws_session_token=credentials["SessionToken"],
        config=botocore.config.Config(**config),
    )


def reader(**config):
    """A read-only client whose parent has full permissions."""
    account = sts.get_caller_identity()["Account"]
    made = sts.assume_role(RoleArn=f"arn:aws:iam::{account}:role/reader", RoleSessionName="compat", Policy=json.dumps(READ_ONLY), DurationSeconds=900)
    assert made["AssumedRoleUser"]["Arn"].endswith(":assumed-role/reader/compat")
    return client_of(made["Credentials"], **config)


def a_session_token_does_what_its_user_may():
    s3.create_bucket(Bucket=BUCKET)
    session = client_of(sts.get_session_token(DurationSeconds=900)["Credentials"])
    session.put_object(Bucket=BUCKET, Key="note", Body=b"hello")
    assert session.get_object(Bucket=BUCKET, Key="note")["Body"].read() == b"hello"


def a_session_with_a_read_only_policy_reads_and_does_not_write():
    session = reader()
    assert session.get_object(Bucket=BUCKET, Key="note")["Body"].read() == b"hello"
    assert [item["Key"] for item in session.list_objects_v2(Bucket=BUCKET)["Contents"]] == ["note"]
    assert code_of(session.put_object, Bucket=BUCKET, Key="note", Body=b"changed") == "AccessDenied"
    assert code_of(session.delete_object, Bucket=BUCKET, Key="note") == "AccessDenied"
    assert code_of(session.delete_bucket_policy, Bucket=BUCKET) == "AccessDenied"
    assert code_of(session.create_bucket, Bucket=BUCKET + "-more") == "AccessDenied"


def a_session_presigns_urls_for_what_it_may_do():
    for version in ["s3v4", "s3"]:
        session = reader(signature_version=version)
        url = session.generate_presigned_url("get_object", {"Bucket": BUCKET, "Key": "note"})
        assert urllib.request.urlopen(url).read() == b"hello", version
        url = session.generate_presigned_url("put_object", {"Bucket": BUCKET, "Key": "note"})
        try:
            urllib.request.urlopen(urllib.request.Request(url, data=b"changed", method="PUT", headers={"Content-Type": ""}))
        except urllib.error.HTTPError as error:
            assert error.code == 403, version
        else:
            raise AssertionError(f"{version}: a read-only session was able to write")


def a_session_signs_browser_forms():
    session = client_of(sts.get_session_token()["Credentials"])
    form = session.generate_presigned_post(BUCKET, "form")
    parts = "".join(f'--X\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in form["fields"].items())
    body = f'{parts}--X\r\nContent-Disposition: form-data; name="file"\r\n\r\nfrom a form\r\n--X--\r\n'.encode()
    request = urllib.request.Request(form["url"], data=body, headers={"Content-Type": "multipart/form-data; boundary=X"})
    assert urllib.request.urlopen(request).status == 204
    assert s3.get_object(Bucket=BUCKET, Key="form")["Body"].read() == b"from a form"


def minikv(*command) -> dict:
    """Runs a command as root."""
    done = subprocess.run([os.environ["MINIKV_BIN"], *command, "--json", "--data-dir", os.environ["STORE"]], check=True, capture_output=True, text=True)
    return json.loads(done.stdout)


def a_session_ends_with_the_key_it_was_made_from():
    minikv("user", "create", "session-parent", "--policy", "readwrite")
    made = minikv("access-key", "create", "--user", "session-parent")
    key, bucket = made["access_key"], BUCKET + "-parent"
    parent = boto3.client("sts", endpoint_url=ENDPOINT, aws_access_key_id=key, aws_secret_access_key=made["secret_key"])
    session = client_of(parent.get_session_token()["Credentials"])
    session.create_bucket(Bucket=bucket)
    minikv("access-key", "disable", key)
    assert code_of(session.list_objects_v2, Bucket=bucket) == "InvalidAccessKeyId"
    minikv("access-key", "enable", key)
    session.delete_bucket(Bucket=bucket)
    minikv("access-key", "rotate", key)
    assert code_of(session.list_buckets) in ["InvalidAccessKeyId", "InvalidToken"]
    minikv("user", "delete", "session-parent")


def limits_are_those_of_aws():
    assert code_of(sts.get_session_token, DurationSeconds=129601) == "ValidationError"
    account = sts.get_caller_identity()["Account"]
    role = {"RoleArn": f"arn:aws:iam::{account}:role/any", "RoleSessionName": "compat"}
    assert code_of(sts.assume_role, **role, DurationSeconds=43201) == "ValidationError"
    assert code_of(sts.assume_role, **role, Policy="{}") == "MalformedPolicyDocument"
    assert code_of(sts.assume_role, **role, ExternalId="one") == "NotImplemented"
    assert code_of(sts.assume_role, **{**role, "RoleArn": "arn:aws:iam::999999999999:role/any"}) == "AccessDenied"


def the_bucket_of_the_sessions_is_removed():
    s3.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": "note"}, {"Key": "form"}]})
    s3.delete_bucket(Bucket=BUCKET)


PROMISES = [
    a_session_token_does_what_its_user_may, a_session_with_a_read_only_policy_reads_and_does_not_write, a_session_presigns_urls_for_what_it_may_do,
    a_session_signs_browser_forms, a_session_ends_with_the_key_it_was_made_from, limits_are_those_of_aws,
    the_bucket_of_the_sessions_is_removed,
]

recording.run("boto3", boto3.__version__, PROMISES)
