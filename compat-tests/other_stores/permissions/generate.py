"""Random policies and S3 requests, drawn from so few names that they often meet. No I/O."""

import base64
import hashlib
import json
from random import Random
from typing import Any

from .client import Request
from .providers import LDAP_GROUPS, LDAP_USERS

Statement = dict[str, Any]

BUCKETS = ["data", "docs"]
FOLDERS = ["ann", "bob", "staff", "id-1", "cn=Ann Lee,dc=corp"]
ACTIONS = [
    *["*", "Get*", "Put*", "List*", "Delete*", "GetObject", "PutObject", "DeleteObject", "ListBucket"] * 2,
    *["GetObjectVersion", "DeleteObjectVersion", "ListBucketVersions", "ListBucketMultipartUploads", "GetBucketLocation", "GetBucketPolicy"],
    *["GetObjectTagging", "PutObjectTagging", "DeleteObjectTagging", "GetBucketTagging", "GetBucketVersioning", "PutLifecycleConfiguration"],
]
VARIABLES = ["aws:username", "aws:userid", "ldap:username", "ldap:user", "jwt:sub", "jwt:preferred_username", "jwt:groups"]
STRING_VALUES = {
    **{key: ["ann", "bob", "c*", "${jwt:preferred_username}"] for key in ("aws:username", "ldap:username")},
    **{key: ["ann", "cn=Ann*", *LDAP_USERS.values()] for key in ("aws:userid", "ldap:user")},
    **{key: ["staff", "temps", "*Temps*", *LDAP_GROUPS] for key in ("aws:groups", "ldap:groups", "jwt:groups")},
    "aws:principaltype": ["User", "AssumedRole", "Account"],
    "jwt:sub": ["id-1", "id-?"],
    "jwt:email": ["", "*@example.org"],
    "aws:Referer": ["", "*", "https://example.org/"],
    "s3:authType": ["REST-HEADER", "POST"],
    "s3:prefix": ["", "ann/", "b*", "${aws:username}/*"],
    "s3:versionid": ["", "null"],
}
STRING_OPERATORS = [
    f"{qualifier}String{negation}{test}"
    for qualifier in ("", "ForAnyValue:", "ForAllValues:")
    for negation in ("", "Not")
    for test in ("Equals", "Like", "EqualsIgnoreCase")
]
OTHER_CONDITIONS: list[tuple[str, str, object]] = [
    ("Bool", "aws:SecureTransport", "false"),
    ("IpAddress", "aws:SourceIp", "127.0.0.0/8"),
    ("NotIpAddress", "aws:SourceIp", "127.0.0.0/8"),
    ("DateGreaterThan", "aws:CurrentTime", "2020-01-01T00:00:00Z"),
    ("NumericLessThan", "s3:max-keys", "10"),
    ("NumericNotEquals", "s3:max-keys", "5"),
]
# MinIO rejects these keys with most other actions.
ACTIONS_OF_KEY = {"s3:prefix": ["ListBucket"], "s3:max-keys": ["ListBucket"], "s3:versionid": ["GetObject", "DeleteObject"]}


def rule(effect: str, action: str, resource: str) -> Statement:
    return {"Effect": effect, "Action": [f"s3:{action}"], "Resource": [f"arn:aws:s3:::{resource}"]}


def document(statements: list[Statement]) -> bytes:
    return json.dumps({"Version": "2012-10-17", "Statement": statements or [rule("Allow", "GetObject", "unused/*")]}).encode()


def resource(random: Random) -> str:
    bucket, folder, variable = random.choice([*BUCKETS, "d*", "do?s"]), random.choice(FOLDERS), random.choice(VARIABLES)
    return "arn:aws:s3:::" + random.choice(["*", "*", bucket, f"{bucket}/*", f"{bucket}/{folder}/*", f"{bucket}/${{{variable}}}/*"])


def condition(random: Random) -> tuple[str, str, object]:
    key, draw = random.choice(list(STRING_VALUES)), random.random()
    if draw < 0.15:
        return random.choice(OTHER_CONDITIONS)
    if draw < 0.25:
        return "Null", key, random.random() < 0.5
    return random.choice(STRING_OPERATORS), key, random.sample(STRING_VALUES[key], random.randint(1, 2))


def statement(random: Random, effect: str) -> Statement:
    result: Statement = {"Effect": effect, "Resource": sorted({resource(random) for _ in range(2)})}
    element, actions = "NotAction" if random.random() < 0.08 else "Action", random.sample(ACTIONS, 3)
    if random.random() < 0.7:
        operator, key, values = condition(random)
        result["Condition"] = {operator: {key: values}}
        if key in ACTIONS_OF_KEY:
            element, actions = "Action", ACTIONS_OF_KEY[key]
    return result | {element: sorted({f"s3:{action}" for action in actions})}


def policy(random: Random) -> list[Statement]:
    broad = [rule("Allow", "*", "*")] if random.random() < 0.35 else []
    return broad + [statement(random, effect) for effect in ("Allow", "Allow", "Deny")]


def bucket_statement(random: Random, effect: str, bucket: str) -> Statement:
    """Each action needs a resource of its kind. MinIO cannot store NotAction, and anonymous users have no claims."""
    while True:
        result = statement(random, effect)
        if "Action" in result and not any(word in json.dumps(result.get("Condition")) for word in ("jwt:", "ldap:", "aws:groups")):
            break
    keys = random.choice(["*", "*", "*/kept", "a?n/*", "${aws:username}/*", f"{random.choice(FOLDERS)}/*"])
    return result | {"Principal": random.choice(["*", {"AWS": "*"}, {"AWS": ["*"]}]), "Resource": bucket_resources(bucket, keys)}


def bucket_resources(bucket: str, keys: str) -> list[str]:
    return [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/{keys}"]


def bucket_policy(random: Random, bucket: str) -> list[Statement]:
    public: Statement = {"Effect": "Allow", "Principal": "*", "Action": ["s3:*"], "Resource": bucket_resources(bucket, "*")}
    broad = [public] if random.random() < 0.35 else []
    return broad + [bucket_statement(random, effect, bucket) for effect in ("Allow", "Allow", "Deny")]


def request(random: Random, folders: list[str], buckets: list[str] = BUCKETS) -> Request:
    """No request deletes an object named `kept`, so reads never depend on how a server reports a missing key."""
    bucket, folder = "/" + random.choice(buckets), random.choice(folders)
    kept, scratch = f"{bucket}/{folder}/kept", f"{bucket}/{folder}/scratch"
    version = random.choice([{}, {}, {"versionId": "null"}])
    listing = random.choice([{}, {"prefix": ""}, {"prefix": f"{folder}/"}, {"prefix": f"{folder}/", "max-keys": "5"}])
    batch = f"<Delete><Object><Key>{folder}/scratch</Key></Object></Delete>".encode()
    chosen = random.choice(
        [
            Request("GET", kept, version),
            Request("HEAD", kept, version),
            Request("PUT", scratch),
            Request("PUT", scratch, {}, random.choice([{"x-amz-tagging": "a=b"}, {"x-amz-copy-source": "/data/ann/kept"}])),
            Request("DELETE", scratch, version),
            Request("POST", bucket, {"delete": ""}, {"content-md5": base64.b64encode(hashlib.md5(batch).digest()).decode()}, batch),
            Request(random.choice(["GET", "DELETE"]), kept, {"tagging": ""}),
            Request("GET", bucket, {"list-type": "2", **listing}),
            Request("GET", bucket, {"versions": "", **listing}),
            Request("GET", bucket, {random.choice(["location", "policy", "tagging", "versioning", "uploads"]): ""}),
            random.choice([Request("HEAD", bucket), Request("DELETE", bucket, {"lifecycle": ""})]),
        ]
    )
    if random.random() < 0.3:
        chosen.headers["referer"] = "https://example.org/"
    return chosen
