"""Requests that use MinIO's extensions or policy conditions, and malformed ones, each with the expected response.

minio_extensions_and_policies.py ENDPOINT ACCESS SECRET, on the server's own machine (for MinIO's admin calls). Needs boto3 and cryptography.
"""
import datetime, hashlib, http.client, io, json, os, socket, sys, tarfile, time, urllib.parse

import boto3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

ENDPOINT, ACCESS, SECRET = sys.argv[1:4]
USER_SECRET = "usersecret0001"
CASES = []


def client(access=ACCESS, secret=SECRET):
    config = Config(retries={"max_attempts": 0}, signature_version="s3v4")
    return boto3.client("s3", endpoint_url=ENDPOINT, aws_access_key_id=access, aws_secret_access_key=secret, region_name="us-east-1", config=config)


def case(function):
    CASES.append(function)
    return function


def send(method, url, body=b"", headers=None):
    url = urllib.parse.urlsplit(url)
    connection = http.client.HTTPConnection(url.netloc, timeout=10)
    connection.request(method, f"{url.path}?{url.query}", body, headers or {})
    return connection.getresponse()


def signed(method, path, body=b"", access=ACCESS, secret=SECRET):
    request = AWSRequest(method, ENDPOINT + path, data=body)
    S3SigV4Auth(Credentials(access, secret), "s3", "us-east-1").add_auth(request)
    return send(method, request.url, body, dict(request.headers))


def succeeds(answer):
    assert answer.status == 200, f"{answer.status} {answer.read().decode()}"


def aes_gcm(key, nonce, plain, extra):
    return AESGCM(key).encrypt(nonce, plain, extra)


def sealed(document, secret=SECRET):
    """A short body of MinIO's admin API, which is encrypted with the caller's secret."""
    salt, nonce = os.urandom(32), os.urandom(8)
    key = hashlib.pbkdf2_hmac("sha256", secret.encode(), salt, 8192)
    extra = b"\x80" + aes_gcm(key, nonce + bytes(4), b"", b"")
    return salt + b"\x02" + nonce + aes_gcm(key, nonce + b"\x01\0\0\0", json.dumps(document).encode(), extra)


def user(name, policy):
    """A user of the tenant `default`, whose access key is its name."""
    succeeds(signed("PUT", f"/minio/admin/v3/add-user?accessKey={name}", sealed({"secretKey": USER_SECRET, "status": "enabled"})))
    succeeds(signed("PUT", f"/minio/admin/v3/set-user-or-group-policy?isGroup=false&policyName={policy}&userOrGroup={name}"))
    return name


def event(bucket, key, action):
    """What a listener is told of `key` after `action`: the record that a webhook gets, too."""
    stream = signed("GET", f"/{bucket}?events=s3%3AObjectCreated%3A%2A&ping=1&prefix={key}&suffix=")
    succeeds(stream)
    time.sleep(0.5)
    action()
    end = time.time() + 10
    while time.time() < end:
        for record in json.loads(stream.readline().strip() or "{}").get("Records") or []:
            return record
    raise AssertionError("no event")


@case
def a_bucket_of_ones_own_tenant_is_ones_own(b):
    """The operator made the bucket, the application's user makes sure of it. rclone does so before it uploads a file, and stops at BucketAlreadyExists."""
    try:
        client(user(f"app{b[-9:]}", "readwrite"), USER_SECRET).create_bucket(Bucket=b)
    except ClientError as error:
        assert error.response["Error"]["Code"] == "BucketAlreadyOwnedByYou", error.response["Error"]["Code"]


@case
def a_batch_is_unpacked_or_refused(b):
    """MinIO's SDKs send many small objects as one tar file, and take a 200 to mean that they are all there."""
    s3, batch = client(), io.BytesIO()
    with tarfile.open(fileobj=batch, mode="w") as tar:
        for name in "batch/one", "batch/two":
            tar.addfile(tarfile.TarInfo(name))
    try:
        s3.put_object(Bucket=b, Key="batch.tar", Body=batch.getvalue(), Metadata={"snowball-auto-extract": "true"})
    except ClientError as error:
        assert "snowball" in str(error).lower(), error
        return
    keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket=b, Prefix="batch")["Contents"]]
    assert keys == ["batch/one", "batch/two"], keys


@case
def prefixes_without_versions_are_kept_or_refused(b):
    """`mc version enable --excluded-prefixes`."""
    s3, b = client(), b + "-scratch"
    s3.create_bucket(Bucket=b)
    document = b"<VersioningConfiguration><Status>Enabled</Status><ExcludedPrefixes><Prefix>scratch/*</Prefix></ExcludedPrefixes></VersioningConfiguration>"
    answer = signed("PUT", f"/{b}?versioning=", document)
    if answer.status != 200:
        assert b"ExcludedPrefixes" in answer.read() and "Status" not in s3.get_bucket_versioning(Bucket=b)
        return
    for _ in range(3):
        s3.put_object(Bucket=b, Key="scratch/k", Body=b"x")
    versions = len(s3.list_object_versions(Bucket=b)["Versions"])
    assert versions == 1, f"{versions} versions"


@case
def null_keys_are_made_by_the_server(b):
    """minio-py's `MinioAdmin.add_service_account()` without arguments."""
    admin = user(f"adm{b[-9:]}", "consoleAdmin")
    body = sealed({"status": "enabled", "accessKey": None, "secretKey": None}, USER_SECRET)
    succeeds(signed("PUT", "/minio/admin/v3/add-service-account", body, admin, USER_SECRET))


@case
def a_users_policy_may_name_kms(b):
    """MinIO takes it, and has such a statement in consoleAdmin. What the policy allows of S3 holds, and no more."""
    policy = {"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["s3:PutObject"], "Resource": [f"arn:aws:s3:::{b}/*"]},
        {"Effect": "Allow", "Action": ["kms:*"]},
    ]}
    succeeds(signed("PUT", f"/minio/admin/v3/add-canned-policy?name={b}", json.dumps(policy).encode()))
    name = user(f"kms{b[-9:]}", b)
    succeeds(signed("PUT", f"/{b}/written", b"x", name, USER_SECRET))
    assert signed("GET", f"/{b}/written", b"", name, USER_SECRET).status == 403


@case
def a_copy_is_told_as_a_copy(b):
    """A receiver that answers each Put with a copy in the same bucket never comes to an end otherwise."""
    s3 = client()
    s3.put_object(Bucket=b, Key="original", Body=b"x")
    name = event(b, "twin", lambda: s3.copy_object(Bucket=b, Key="twin", CopySource=f"{b}/original"))["eventName"]
    assert name.endswith("ObjectCreated:Copy"), name


@case
def an_event_says_who_it_was(b):
    record = event(b, "whose", lambda: client().put_object(Bucket=b, Key="whose", Body=b"x"))
    assert record["userIdentity"]["principalId"], record["userIdentity"]


@case
def a_file_name_in_latin_1_is_kept(b):
    """Browsers send the letters up to U+00FF in a header as one byte each."""
    s3, disposition = client(), 'attachment; filename="men\xfc.txt"'
    url = lambda call: s3.generate_presigned_url(call, Params={"Bucket": b, "Key": "menu"})
    succeeds(send("PUT", url("put_object"), b"x", {"Content-Disposition": disposition.encode("latin-1")}))
    assert send("GET", url("get_object")).headers["Content-Disposition"] == disposition


@case
def the_put_after_an_empty_one_is_answered(b):
    """Many versions of botocore announce even an empty body with `Expect: 100-continue`. If the final answer comes without the 100,
    they misread the next answer on that connection and wait a minute. S3 sends the 100."""
    url = urllib.parse.urlsplit(client().generate_presigned_url("put_object", Params={"Bucket": b, "Key": "empty"}))
    with socket.create_connection((url.hostname, url.port), timeout=5) as connection:
        connection.sendall(f"PUT {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\nExpect: 100-continue\r\nContent-Length: 0\r\n\r\n".encode())
        answer = connection.recv(4096).lower()
    assert answer.startswith(b"http/1.1 100") or b"connection: close" in answer, answer[:20]


@case
def text_where_an_element_belongs_deletes_nothing(b):
    """The prefix was meant, and `<Prefix>` forgotten. Read as an empty filter, the rule empties the bucket."""
    client().create_bucket(Bucket=(b := b + "-slip"))
    rule = b"<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter>logs/</Filter><Expiration><Days>30</Days></Expiration></Rule></LifecycleConfiguration>"
    answer = signed("PUT", f"/{b}?lifecycle=", rule)
    assert answer.status == 400 and b"Filter" in answer.read(), answer.status


def deny(bucket, action, condition):
    statement = {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": f"arn:aws:s3:::{bucket}/*", "Condition": condition}
    client().put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    return client(user(f"u{bucket[-14:]}".replace("-", ""), "readwrite"), USER_SECRET)


def code(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "accepted"


@case
def a_limit_on_retention_binds_the_call_that_sets_it(b):
    """PutObjectRetention has mode and date in its body, not in headers."""
    client().create_bucket(Bucket=(b := b + "-lock"), ObjectLockEnabledForBucket=True)
    s3 = deny(b, "s3:PutObjectRetention", {"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": "7"}})
    s3.put_object(Bucket=b, Key="k", Body=b"x")
    now = datetime.datetime.now(datetime.UTC)
    codes = [code(s3.put_object_retention, Bucket=b, Key="k", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": now + datetime.timedelta(days)}) for days in (2, 900)]
    assert codes == ["accepted", "AccessDenied"], codes


@case
def a_condition_on_the_copy_source_has_no_leading_slash(b):
    client().create_bucket(Bucket=(target := b + "-copy"))
    client().put_object(Bucket=b, Key="payroll/june", Body=b"x")
    s3 = deny(target, "s3:PutObject", {"StringLike": {"s3:x-amz-copy-source": f"{b}/payroll/*"}})
    assert code(s3.copy_object, Bucket=target, Key="k", CopySource=f"{b}/payroll/june") == "AccessDenied"


@case
def a_write_once_policy_lets_an_upload_begin(b):
    """Only the call that makes the object is an object creation; CreateMultipartUpload cannot carry the condition."""
    client().create_bucket(Bucket=(b := b + "-once"))
    s3 = deny(b, "s3:PutObject", {"Null": {"s3:if-none-match": "true"}, "Bool": {"s3:ObjectCreationOperation": "true"}})
    assert code(s3.put_object, Bucket=b, Key="k", Body=b"x") == "AccessDenied"
    assert code(s3.create_multipart_upload, Bucket=b, Key="k") == "accepted"


def main():
    bucket, failed = f"cases-{datetime.datetime.now():%H%M%S%f}", 0
    client().create_bucket(Bucket=bucket)
    for function in CASES:
        try:
            function(bucket)
            print(f"ok    {function.__name__}")
        except Exception as error:  # every failure is told, whatever it is
            failed += 1
            print(f"FAIL  {function.__name__}: {type(error).__name__} {' '.join(str(error).split())[:240]}")
    print(f"{len(CASES) - failed} passed, {failed} failed")
    sys.exit(failed > 0)


main()
