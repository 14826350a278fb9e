"""Server access logs, as boto3 enables them and log analyzers read them. Uses its own server, because a shutdown flushes buffered records."""

import os
import re
import urllib.error
import urllib.request
from pathlib import Path

import boto3
import botocore
import botocore.config
from botocore.exceptions import ClientError

from clients import recording
from harness import Server

STORE = Path(os.environ["WORK"]) / "logged-store"
ROOT = {"MINIKV_ROOT_ACCESS_KEY": os.environ["AWS_ACCESS_KEY_ID"], "MINIKV_ROOT_SECRET_KEY": os.environ["AWS_SECRET_ACCESS_KEY"]}
SHUTDOWN_SECONDS = 60
# Amazon's regular expression and column names for Athena.
ATHENA = re.compile(
    r'([^ ]*) ([^ ]*) \[(.*?)\] ([^ ]*) ([^ ]*) ([^ ]*) ([^ ]*) ([^ ]*) ("[^"]*"|-) (-|[0-9]*) ([^ ]*) ([^ ]*) ([^ ]*) ([^ ]*) ([^ ]*) ([^ ]*) ("[^"]*"|-) ([^ ]*)'
    r"(?: ([^ ]*) ([^ ]*) ([^ ]*) ([^ ]*) ([^ ]*) ([^ ]*))?.*$"
)
COLUMNS = [
    "owner", "bucket", "time", "ip", "requester", "id", "operation", "key", "uri",
    "status", "error", "sent", "size", "total", "turnaround", "referrer", "agent",
    "version", "hostid", "sigv", "cipher", "auth", "endpoint", "tls",
]
FORGED = 'curl" 200 - "\\ owner photos [24/Dec/2026:10:00:00 +0000] 1.2.3.4'


class LoggedServer(Server):
    """Runs until `stop`, and again after the next `start`, with the same buckets."""

    def start(self) -> None:
        tls = ["--tls", "auto"] if os.environ["SCHEME"] == "https" else []
        super().start("--data-dir", str(STORE), *tls)
        if tls:
            os.environ["AWS_CA_BUNDLE"] = os.environ["SSL_CERT_FILE"] = os.path.join(STORE, "tls", "ca.pem")
        config = botocore.config.Config(signature_version="s3v4", s3={"addressing_style": "path"})
        self.client = boto3.client("s3", endpoint_url=f"{os.environ['SCHEME']}://{self.s3}", config=config)

    def written(self, bucket: str, prefix: str = "") -> dict[str, str]:
        """Returns the log objects that exist after a shutdown."""
        self.stop(SHUTDOWN_SECONDS)
        self.start()
        listed = self.client.list_objects_v2(Bucket=bucket, Prefix=prefix).get("Contents", [])
        return {item["Key"]: self.client.get_object(Bucket=bucket, Key=item["Key"])["Body"].read().decode("ascii") for item in listed}


server = LoggedServer(os.environ["MINIKV_BIN"], STORE.parent, STORE.name, os.environ | ROOT)


def code_of(call, **arguments) -> str:
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "no error"


def log_into(source: str, target: str, prefix: str = "", **more) -> None:
    enabled = {"TargetBucket": target, "TargetPrefix": prefix, **more}
    server.client.put_bucket_logging(Bucket=source, BucketLoggingStatus={"LoggingEnabled": enabled})


def fetch(url: str, **headers: str) -> int:
    try:
        return urllib.request.urlopen(urllib.request.Request(url, headers=headers)).status
    except urllib.error.HTTPError as error:
        return error.code


def rows(objects: dict[str, str]) -> list[dict[str, str]]:
    lines = [line for text in objects.values() for line in text.splitlines()]
    return [dict(zip(COLUMNS, ATHENA.fullmatch(line).groups(), strict=True)) for line in lines]


def a_bucket_is_logged_into_one_that_is_there():
    server.start()
    s3 = server.client
    for bucket in ["photos", "logs"]:
        s3.create_bucket(Bucket=bucket)
    missing = {"LoggingEnabled": {"TargetBucket": "missing", "TargetPrefix": ""}}
    assert code_of(s3.put_bucket_logging, Bucket="photos", BucketLoggingStatus=missing) == "InvalidTargetBucketForLogging"
    grant = {"Grantee": {"Type": "Group", "URI": "http://acs.amazonaws.com/groups/global/AllUsers"}, "Permission": "READ"}
    granted = {"LoggingEnabled": {"TargetBucket": "logs", "TargetPrefix": "", "TargetGrants": [grant]}}
    assert code_of(s3.put_bucket_logging, Bucket="logs", BucketLoggingStatus=granted) == "InvalidRequest"
    assert "LoggingEnabled" not in s3.get_bucket_logging(Bucket="photos")
    for key_format in [{"SimplePrefix": {}}, {"PartitionedPrefix": {"PartitionDateSource": "DeliveryTime"}}]:
        log_into("photos", "logs", "a/", TargetObjectKeyFormat=key_format)
        assert s3.get_bucket_logging(Bucket="photos")["LoggingEnabled"] == {"TargetBucket": "logs", "TargetPrefix": "a/", "TargetObjectKeyFormat": key_format}
    s3.put_bucket_logging(Bucket="photos", BucketLoggingStatus={})
    assert "LoggingEnabled" not in s3.get_bucket_logging(Bucket="photos")


def every_request_is_a_line_that_log_analysers_read():
    s3 = server.client
    log_into("photos", "logs", "photos/")
    s3.put_object(Bucket="photos", Key="a b.txt", Body=b"hello")
    assert s3.get_object(Bucket="photos", Key="a b.txt", Range="bytes=1-2")["Body"].read() == b"el"
    assert code_of(s3.head_object, Bucket="photos", Key="none") == "404"
    s3.copy_object(Bucket="logs", Key="copy/1", CopySource={"Bucket": "photos", "Key": "a b.txt"})
    s3.list_objects_v2(Bucket="photos")
    s3.delete_objects(Bucket="photos", Delete={"Objects": [{"Key": "a b.txt"}, {"Key": "new\nline"}]})
    objects = server.written("logs", "photos/")
    assert objects and all(re.fullmatch(r"photos/\d{4}-\d\d-\d\d-\d\d-\d\d-\d\d-[0-9A-F]{16}", key) for key in objects), objects
    found = [(row["operation"], row["key"], row["status"], row["error"], row["size"]) for row in rows(objects)]
    assert found == [
        ("REST.PUT.OBJECT", "a%20b.txt", "200", "-", "5"),
        ("REST.GET.OBJECT", "a%20b.txt", "206", "-", "5"),
        ("REST.HEAD.OBJECT", "none", "404", "NoSuchKey", "-"),
        ("REST.COPY.OBJECT_GET", "a%20b.txt", "200", "-", "-"),
        ("REST.GET.BUCKET", "-", "200", "-", "-"),
        ("REST.POST.MULTI_OBJECT_DELETE", "-", "200", "-", "-"),
        ("BATCH.DELETE.OBJECT", "a%20b.txt", "204", "-", "-"),
        ("BATCH.DELETE.OBJECT", "new%0Aline", "204", "-", "-"),
    ], found
    get = rows(objects)[1]
    assert (get["bucket"], get["ip"], get["sent"], get["sigv"], get["auth"]) == ("photos", "127.0.0.1", "2", "SigV4", "AuthHeader"), get
    assert get["uri"] == '"GET /photos/a%20b.txt HTTP/1.1"' and "Boto3" in get["agent"], get
    assert get["tls"] == ("TLSv1.3" if os.environ["SCHEME"] == "https" else "-"), get


def no_client_writes_a_line_and_no_secret_is_in_one():
    s3 = server.client
    s3.delete_objects(Bucket="logs", Delete={"Objects": [{"Key": item["Key"]} for item in s3.list_objects_v2(Bucket="logs")["Contents"]]})
    s3.put_object(Bucket="photos", Key="x", Body=b"x")
    url = s3.generate_presigned_url("get_object", Params={"Bucket": "photos", "Key": "x"})
    signature = re.search("X-Amz-Signature=([0-9a-f]+)", url).group(1)
    assert fetch(url, Referer=url, **{"User-Agent": FORGED}) == 200
    assert fetch(url.replace("/x?", "/y?")) == 403
    assert fetch(url.replace("?", "%3F")) == 403
    objects = server.written("logs", "photos/")
    text = "".join(objects.values())
    assert signature not in text and "X-Amz-Signature=XXXXXXXX" in text, text
    found = [(row["operation"], row["status"], row["error"], row["auth"]) for row in rows(objects)]
    assert sorted(found) == [
        ("REST.GET.OBJECT", "200", "-", "QueryString"),
        ("REST.GET.OBJECT", "403", "AccessDenied", "-"),
        ("REST.GET.OBJECT", "403", "SignatureDoesNotMatch", "-"),
        ("REST.PUT.OBJECT", "200", "-", "AuthHeader"),
    ], found


def a_bucket_may_keep_its_own_log_and_encrypts_it_as_the_rest():
    s3 = server.client
    s3.create_bucket(Bucket="own")
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(Bucket="own", ServerSideEncryptionConfiguration={"Rules": [rule]})
    log_into("own", "own", TargetObjectKeyFormat={"PartitionedPrefix": {"PartitionDateSource": "EventTime"}})
    s3.put_object(Bucket="own", Key="x", Body=b"x")
    server.stop(SHUTDOWN_SECONDS)
    server.start()
    keys = [item["Key"] for item in server.client.list_objects_v2(Bucket="own")["Contents"]]
    assert len(keys) == 2 and re.fullmatch(r"000000000001/us-east-1/own/\d{4}/\d\d/\d\d/\d{4}-\d\d-\d\d-00-00-00-[0-9A-F]{16}", keys[0]), keys
    assert server.client.head_object(Bucket="own", Key=keys[0])["ServerSideEncryption"] == "AES256"
    server.client.put_bucket_logging(Bucket="own", BucketLoggingStatus={})
    # Writing a log is not itself logged: after two more shutdowns, only the requests from this run have been added.
    before = len(server.written("own"))
    assert before == 3 and len(server.written("own")) == 3
    server.stop(SHUTDOWN_SECONDS)


PROMISES = [
    a_bucket_is_logged_into_one_that_is_there, every_request_is_a_line_that_log_analysers_read,
    no_client_writes_a_line_and_no_secret_is_in_one, a_bucket_may_keep_its_own_log_and_encrypts_it_as_the_rest,
]  # fmt: skip

recording.run("boto3", boto3.__version__, PROMISES)
server.kill()
