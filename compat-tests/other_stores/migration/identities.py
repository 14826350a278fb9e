"""Replaces a MinIO that has groups, service accounts and OpenID Connect, and compares what each credential may do on both servers.

  PYTHONPATH=compat-tests python compat-tests/other_stores/migration/identities.py MINIKV

Requires boto3, and minio, mc and openssl in PATH. If MINIKV_IMAGE names an image, the import from the running MinIO uses a container.
"""

import base64
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from contextlib import ExitStack
from hashlib import sha1
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.error import HTTPError
from xml.etree import ElementTree

import boto3
from botocore.exceptions import ClientError

from harness import Process, free_port, responds

ROOT = ("root-user", "root-password-4711")
IMAGE = os.environ.get("MINIKV_IMAGE")
BUCKETS = ["photos", "homes"]
POLICIES = {
    "photos": [("Allow", "s3:*", "photos/*")],
    "no-delete": [("Deny", "s3:DeleteObject", "*")],
    "home": [("Allow", "s3:*", "homes/${aws:username}/*"), ("Allow", "s3:GetObject", "homes/${jwt:preferred_username}/*")],
    # minikv has a built-in policy with this name.
    "operator": [("Allow", "s3:GetObject", "photos/*")],
}
passed = 0


def check(what, holds, details=""):
    global passed
    if not holds:
        sys.exit(f"FAILED  {what}\n{details}")
    passed += 1
    print(f"ok  {what}")


def run(*command, data=None, **variables):
    done = subprocess.run(command, check=False, input=data, capture_output=True, env={**os.environ, **variables})
    if done.returncode:
        raise RuntimeError(f"{command}: {done.stdout.decode()}{done.stderr.decode()}")
    return done.stdout


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def start_issuer():
    run("openssl", "genrsa", "-out", "key.pem", "2048")
    modulus = bytes.fromhex(run("openssl", "rsa", "-in", "key.pem", "-noout", "-modulus").decode().split("=")[1])

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            key = {"kty": "RSA", "kid": "1", "alg": "RS256", "n": encoded(modulus), "e": "AQAB"}
            self.wfile.write(json.dumps({"issuer": url, "jwks_uri": f"{url}/keys", "keys": [key]}).encode())

        def log_message(self, *_):
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    url = f"http://127.0.0.1:{server.server_port}"
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return url


def start(stack, command, variables):
    address = f"127.0.0.1:{free_port()}"
    server = stack.enter_context(Process([*command, "--quiet", "--address", address], Path(f"{address}.log"), os.environ | variables))
    server.ready_when(lambda: responds(f"http://{address}/minio/health/cluster"))
    return f"http://{address}"


def mc(url, key, line):
    return run("mc", "--quiet", *line.split(), MC_HOST_m=url.replace("//", f"//{':'.join(key)}@"))


def assume(url, issuer, client, **claims):
    """Gets credentials as an application does. Returns None if that is denied."""
    claims = {"iss": issuer, "aud": client, "sub": "id/1", "preferred_username": "ann", "exp": int(time.time()) + 3600, **claims}
    signed = ".".join(encoded(json.dumps(part).encode()) for part in [{"alg": "RS256", "kid": "1"}, claims])
    Path("token").write_text(f"{signed}.{encoded(run('openssl', 'dgst', '-sha256', '-sign', 'key.pem', data=signed.encode()))}")
    if client == "ci":
        role = f"arn:minio:iam:::role/{encoded(sha1(b'ci').digest())}"
        os.environ.update(AWS_WEB_IDENTITY_TOKEN_FILE="token", AWS_ROLE_ARN=role, AWS_ENDPOINT_URL_STS=url)
        return tuple(boto3.Session().get_credentials().get_frozen_credentials()[:3])
    # The SDK requires a role, which MinIO rejects if the claims name the policies.
    form = f"Action=AssumeRoleWithWebIdentity&Version=2011-06-15&WebIdentityToken={Path('token').read_text()}"
    try:
        response = ElementTree.parse(urllib.request.urlopen(url, form.encode()))
    except HTTPError:
        return None
    return tuple(response.findtext(f".//{{*}}{name}") for name in ["AccessKeyId", "SecretAccessKey", "SessionToken"])


def client(url, key):
    names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"]
    return boto3.client("s3", endpoint_url=url, **dict(zip(names, key, strict=False)))


def fill(url, issuer):
    """Returns the access keys."""
    for name, statements in POLICIES.items():
        listed = [{"Effect": effect, "Action": [action], "Resource": [f"arn:aws:s3:::{path}"]} for effect, action, path in statements]
        Path(name).write_text(json.dumps({"Version": "2012-10-17", "Statement": listed}))
        mc(url, ROOT, f"admin policy create m {name} {name}")
    users = {"ann": "home", "bob": "readonly", "cat": "writeonly", "dan": "operator", "eve": "readwrite", "fay": "consoleAdmin", "gus": ""}
    users["hal"] = "operator"
    for user, policy in users.items():
        mc(url, ROOT, f"admin user add m {user} secret/{user}+1")
        if policy:
            mc(url, ROOT, f"admin policy attach m {policy} --user {user}")
    for group, members, policy in [("staff", "ann gus", "photos"), ("careful", "ann fay", "no-delete"), ("former", "dan", "readwrite")]:
        mc(url, ROOT, f"admin group add m {group} {members}")
        mc(url, ROOT, f"admin policy attach m {policy} --group {group}")
    accounts = {
        "ann-all": (ROOT, "ann --name laptop --expiry-duration 48h"),
        "ann-narrow": (ROOT, "ann --policy operator"),
        "ann-off": (ROOT, "ann"),
        "of-root": (ROOT, "--policy photos"),
        "of-claim": (assume(url, issuer, "store", policy="home,writeonly"), ""),
        "of-role": (assume(url, issuer, "ci", sub="job"), ""),
    }
    for name, (creator, options) in accounts.items():
        mc(url, creator, f"admin accesskey create m {options} --access-key {name} --secret-key secret/{name}+1")
    for bucket in BUCKETS:
        client(url, ROOT).create_bucket(Bucket=bucket)
        for folder in ["ann", "bob"]:
            client(url, ROOT).put_object(Bucket=bucket, Key=f"{folder}/a", Body=b"a")
    for line in ["admin group disable m former", "admin user disable m eve", "admin accesskey disable m ann-off", "quota set m/photos --size 1GiB"]:
        mc(url, ROOT, line)
    return [*users, *accounts]


def matrix(url, issuer, names):
    keys = {name: (name, f"secret/{name}+1") for name in names}
    keys["role"] = assume(url, issuer, "ci", sub="job")
    for policy in ["home", "readonly", "operator", "photos,no-delete", "admin"]:
        # MinIO gives all sessions of a subject the policies of its latest sign-in.
        keys[f"claim {policy}"] = assume(url, issuer, "store", sub=policy, policy=policy)
    calls = [("list_buckets", {})]
    for bucket in BUCKETS:
        calls += [(operation, {"Bucket": bucket}) for operation in ["list_objects_v2", "get_bucket_location", "get_bucket_versioning"]]
        for folder in ["ann", "bob"]:
            for operation, name in [("get_object", "a"), ("get_object_tagging", "a"), ("put_object", "b"), ("delete_object", "b")]:
                calls.append((operation, {"Bucket": bucket, "Key": f"{folder}/{name}"}))
    results = {f"{name}: sign-in": key is not None for name, key in keys.items()}
    for name, s3 in ((name, client(url, key)) for name, key in keys.items() if key):
        for operation, arguments in calls:
            try:
                response = getattr(s3, operation)(**arguments)
            except ClientError as error:
                response = error.response
            status = response["ResponseMetadata"]["HTTPStatusCode"]
            assert status in (200, 204, 403), response
            results[f"{name}: {operation} {arguments}"] = status != 403
    return results


def main(stack, minikv):
    issuer = start_issuer()
    variables = {"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1], "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    for suffix, client_id in [("", "store"), ("_CI", "ci")]:
        variables[f"MINIO_IDENTITY_OPENID_CONFIG_URL{suffix}"] = f"{issuer}/.well-known/openid-configuration"
        variables[f"MINIO_IDENTITY_OPENID_CLIENT_ID{suffix}"] = client_id
    variables["MINIO_IDENTITY_OPENID_ROLE_POLICY_CI"] = "photos"
    old = start(stack, ["minio", "server", "old"], variables)
    names = fill(old, issuer)
    mc(old, ROOT, "admin cluster iam export m --output iam.zip")
    expected = matrix(old, issuer, names)
    check("MinIO allows some requests and denies others", 100 < sum(expected.values()) < len(expected) - 100)
    source = ["--from", old, "--from-access-key", ROOT[0], "--from-secret-key", ROOT[1]]

    for name, imports in [("running", [[*source, "--iam"]]), ("archive", [["--iam", "iam.zip"], source])]:
        server, command = [minikv, "server", name], ["env", f"MINIKV_DATA_DIR={name}", minikv]
        if IMAGE and name == "running":
            container = f"minikv-migration-{os.getpid()}"
            server = ["docker", "run", "--name", container, "--network", "host", *(f"--env={name}" for name in variables), IMAGE, "server", "/data"]
            command = ["docker", "exec", container, "minikv"]
            stack.callback(run, "docker", "rm", "--force", "--volumes", container)
        new = start(stack, [*server, "--console-address", "127.0.0.1:0"], variables)

        def cli(*arguments, command=command):
            return run(*command, *arguments).decode()

        cli("import", *imports[0], "--dry-run")
        check(f"{name}: a dry run changes nothing", cli("user", "ls", "--json") == "")
        for arguments in imports:
            cli("import", *arguments)
        found = matrix(new, issuer, names)
        differences = [f"{case}: MinIO {allowed}" for case, allowed in expected.items() if found.get(case) != allowed]
        check(f"{name}: all {len(expected)} decisions match MinIO's", not differences, "\n".join(differences))
        check(f"{name}: a second import changes nothing", "no changes" in cli("import", *imports[0]))
        keys = {key["access_key"]: key for key in map(json.loads, cli("access-key", "ls", "--json").splitlines())}
        check(f"{name}: a key keeps its name and expiry", keys["ann-all"]["name"] == "laptop" and "expires" in keys["ann-all"], keys)
        if name == "running":
            check("the quota is copied", str(1 << 30) in cli("quota", "ls", "--json"))

    cli("user", "disable", "ann")
    Path("cut.zip").write_bytes(Path("iam.zip").read_bytes()[:-40])
    before = cli("apply", "--export")
    for archive, message in [("iam.zip", "--overwrite-iam"), ("cut.zip", "not an archive")]:
        try:
            error = cli("import", "--iam", archive)
        except RuntimeError as failure:
            error = str(failure)
        check(f"the import stops with `{message}` and changes nothing", message in error and cli("apply", "--export") == before, error)


def in_empty_home(test):
    binary = str(Path(sys.argv[1]).resolve())
    with ExitStack() as resources:
        home = resources.enter_context(tempfile.TemporaryDirectory())
        os.chdir(home)
        for variable in [name for name in os.environ if name.startswith(("AWS_", "MINIO_", "MINIKV_")) or name.upper().endswith("_PROXY")]:
            del os.environ[variable]
        os.environ.update(HOME=home, AWS_DEFAULT_REGION="us-east-1", AWS_EC2_METADATA_DISABLED="true")
        test(resources, binary)
    print(f"{passed} passed, 0 failed")


if __name__ == "__main__":
    in_empty_home(main)
