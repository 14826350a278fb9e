"""Signed headers that are dropped, unlisted or only in the URL, and requests that a proxy must not change.

Run it with `compat-tests/run.sh [--proxy NAME] signed-headers`.
"""

import gzip
import hashlib
import hmac
import http.client
import json
import os
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode, urlsplit

from clients import recording

BUCKET, ACCESS = f"/{os.environ['BUCKET']}", os.environ["AWS_ACCESS_KEY_ID"]
HASH = "x-amz-content-sha256"


@dataclass
class Request:
    """Signs every header, unlike the SDKs, and can omit some afterwards."""

    method: str
    path: str
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    query: dict[str, str] = field(default_factory=dict)
    service: str = "s3"

    def __post_init__(self) -> None:
        self.url = urlsplit(os.environ["HTTP_ENDPOINT" if self.service == "minikv" else "ENDPOINT"])
        self.now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        self.scope = f"{self.now[:8]}/us-east-1/{self.service}/aws4_request"

    def encoded_query(self) -> str:
        return urlencode(sorted(self.query.items()), quote_via=quote)

    def signature(self, headers: dict[str, str], payload: str) -> str:
        names = sorted(headers)
        lines = [self.method, quote(self.path), self.encoded_query(), *(f"{name}:{headers[name]}" for name in names), "", ";".join(names), payload]
        digest = hashlib.sha256("\n".join(lines).encode()).hexdigest()
        key = f"AWS4{os.environ['AWS_SECRET_ACCESS_KEY']}".encode()
        for part in [*self.scope.split("/"), f"AWS4-HMAC-SHA256\n{self.now}\n{self.scope}\n{digest}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        return key.hex()

    def signed(self, status: int = 200, dropped: Sequence[str] = (), unlisted: str = "") -> Request:
        headers = {"x-amz-date": self.now, "host": self.url.netloc, HASH: hashlib.sha256(self.body).hexdigest(), **self.headers}
        listed = {name: value for name, value in headers.items() if name != unlisted}
        fields = f"Credential={ACCESS}/{self.scope}, SignedHeaders={';'.join(sorted(listed))}, Signature={self.signature(listed, headers[HASH])}"
        return self.send(status, {name: value for name, value in headers.items() if name not in dropped} | {"authorization": f"AWS4-HMAC-SHA256 {fields}"})

    def presigned(self, status: int = 200, sent: dict[str, str] | None = None) -> Request:
        """As the SDK for PHP does: the headers are listed unsorted, and repeated in the query."""
        listed = {"host": self.url.netloc} | {name.lower(): value for name, value in self.headers.items()}
        self.query |= {"X-Amz-Algorithm": "AWS4-HMAC-SHA256", "X-Amz-Credential": f"{ACCESS}/{self.scope}", "X-Amz-Date": self.now, "X-Amz-Expires": "600"}
        self.query |= {"X-Amz-SignedHeaders": ";".join(listed), **self.headers}
        self.query["X-Amz-Signature"] = self.signature(listed, "UNSIGNED-PAYLOAD")
        return self.send(status, sent or {})

    def send(self, status: int, headers: dict[str, str]) -> Request:
        connection = (http.client.HTTPSConnection if self.url.scheme == "https" else http.client.HTTPConnection)(self.url.netloc, timeout=120)
        connection.putrequest(self.method, f"{quote(self.path)}?{self.encoded_query()}".rstrip("?"), skip_host=True, skip_accept_encoding=True)
        is_chunked = "transfer-encoding" in headers
        length = {"content-length": str(len(self.body))} if self.body and not is_chunked else {}
        for name, value in {"host": self.url.netloc, **length, **headers}.items():
            connection.putheader(name, value)
        connection.endheaders(self.body, encode_chunked=is_chunked)
        self.response = connection.getresponse()
        self.content = self.response.read()
        connection.close()
        assert self.response.status == status, f"{self.method} {self.path[:60]}: {self.response.status} {self.content[-400:]!r}"
        return self


def to_every_api(headers: dict[str, str]) -> list[Request]:
    form = {"content-type": "application/x-www-form-urlencoded"}
    return [
        Request("GET", f"{BUCKET}/k", headers),
        Request("GET", f"/kv/v1{BUCKET}/k", headers, service="minikv"),
        Request("GET", "/admin/v1/status", headers, service="minikv"),
        Request("POST", "/", headers | form, b"Action=GetCallerIdentity&Version=2011-06-15", service="sts"),
        Request("GET", "/minio/admin/v3/list-canned-policies", headers),
    ]


def explain(request: Request) -> str:
    line = [os.environ["MINIKV_BIN"], "explain", request.response.headers["x-amz-request-id"], "--data-dir", os.environ["STORE"]]
    return subprocess.run(line, capture_output=True, text=True, check=True).stdout


def signed_length_of_zero_may_be_dropped() -> None:
    length = {"content-length": "0"}
    for dropped in ([], list(length)):
        assert Request("GET", f"{BUCKET}/k", length).signed(200, dropped).content == b"x"
        for method, status in [("PUT", 200), ("HEAD", 200), ("DELETE", 204)]:
            Request(method, f"{BUCKET}/empty", length).signed(status, dropped)
    Request("PUT", f"{BUCKET}/empty", length | {HASH: "UNSIGNED-PAYLOAD"}, b"added").signed(403, list(length))


def signed_expect_and_transfer_encoding_may_be_dropped() -> None:
    for header in [{"expect": "100-continue"}, {"transfer-encoding": "chunked"}]:
        for dropped in ([], list(header)):
            Request("PUT", f"{BUCKET}/k", header, b"x").signed(200, dropped)
    for request in to_every_api({"expect": "100-continue"}):
        request.signed(200, ["expect"])


def error_and_explain_name_a_missing_header() -> None:
    requests = to_every_api({"x-tenant": "7"})
    for request in requests:
        assert b"x-tenant" in request.signed(403, ["x-tenant"]).content, request.content
        # Responses of the HTTP port have no request ID.
        if request.service != "minikv":
            assert "x-tenant" in explain(request), request.path


def payload_hash_need_not_be_listed() -> None:
    for request in [*to_every_api({}), Request("PUT", f"{BUCKET}/hashed", {}, b"text")]:
        request.signed(unlisted=HASH)
    Request("PUT", f"{BUCKET}/hashed", {HASH: hashlib.sha256(b"other").hexdigest()}, b"text").signed(400, unlisted=HASH)


def unsorted_signed_headers_may_be_only_in_the_url() -> None:
    metadata = {"x-amz-meta-user": "7", "X-Amz-Meta-Album": "trip", "Cache-Control": "no-store"}
    headers = metadata | {"x-amz-acl": "private"}
    for sent in (headers, {}):
        Request("PUT", f"{BUCKET}/photo", headers, b"picture").presigned(200, sent)
        read = Request("GET", f"{BUCKET}/photo").signed()
        assert read.content == b"picture" and {name: read.response.headers[name] for name in metadata} == metadata
    Request("PUT", f"{BUCKET}/photo", headers, b"picture").presigned(403, {"x-amz-meta-user": "8"})


def key_value_api_treats_a_signed_parameter_as_its_header() -> None:
    for status, headers in [(200, {"x-amz-checksum-crc32": "jNwWgw=="}), (400, {"x-amz-checksum-crc32": "AAAAAA=="}), (400, {"x-amz-acl": "private"})]:
        Request("PUT", f"/kv/v1{BUCKET}/k", headers, b"x", service="minikv").presigned(status)
    Request("PUT", f"/kv/v1{BUCKET}/k", {"Content-Type": "text/csv"}, b"x", service="minikv").presigned()
    assert Request("HEAD", f"{BUCKET}/k").signed().response.headers["content-type"] == "text/csv"


def unusual_keys_and_metadata_arrive_unchanged() -> None:
    for key in ["a//b", "a/../b", "./a/", "a b+c;d%e?f#g\\h", "ü" * 512]:
        metadata = {"x-amz-meta-a_b.c": "d" * 1900}
        Request("PUT", f"{BUCKET}/{key}", metadata, key.encode()).signed()
        assert Request("GET", f"{BUCKET}/{key}").signed().content == key.encode()


def gzip_object_is_not_decompressed() -> None:
    packed = gzip.compress(b"text")
    Request("PUT", f"{BUCKET}/packed", {"content-encoding": "gzip"}, packed).signed()
    assert Request("GET", f"{BUCKET}/packed").signed().content == packed


def client_cannot_choose_its_address_or_protocol() -> None:
    is_secure = os.environ["SCHEME"] == "https"
    condition = {"IpAddress": {"aws:SourceIp": "127.0.0.2"}, "Bool": {"aws:SecureTransport": is_secure}}
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{BUCKET[1:]}/*", "Condition": condition}
    Request("PUT", BUCKET, {}, json.dumps({"Version": "2012-10-17", "Statement": statement}).encode(), {"policy": ""}).signed(204)
    claims = ["-H", "X-Forwarded-For: 127.0.0.2", "-H", f"X-Forwarded-Proto: {'http' if is_secure else 'https'}"]
    for source, status in [("127.0.0.2", b"200"), ("127.0.0.3", b"403")]:
        line = ["curl", "-so", os.devnull, "-w", "%{http_code}", "--interface", source, *claims, f"{os.environ['ENDPOINT']}{BUCKET}/k"]
        assert subprocess.check_output(line) == status, source


if __name__ == "__main__":
    Request("PUT", BUCKET).signed()
    Request("PUT", f"{BUCKET}/k", {}, b"x").signed()
    checks = [
        signed_length_of_zero_may_be_dropped,
        signed_expect_and_transfer_encoding_may_be_dropped,
        error_and_explain_name_a_missing_header,
        payload_hash_need_not_be_listed,
        unsorted_signed_headers_may_be_only_in_the_url,
        key_value_api_treats_a_signed_parameter_as_its_header,
        unusual_keys_and_metadata_arrive_unchanged,
        gzip_object_is_not_decompressed,
        client_cannot_choose_its_address_or_protocol,
    ]
    recording.run("signed-headers", "", checks)
