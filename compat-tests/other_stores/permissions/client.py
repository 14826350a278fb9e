"""Signed requests over one connection. An SDK would use more CPU than the servers do."""

import hashlib
import hmac
import http.client
import time
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import quote, urlencode
from xml.etree import ElementTree


class Key(NamedTuple):
    name: str
    secret: str
    token: str = ""


ROOT = Key("root-user", "root-password-4711")


@dataclass
class Request:
    method: str
    path: str
    query: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""

    def __str__(self) -> str:
        return f"{self.method} {self.path} {self.query or ''} {self.headers or ''}".rstrip()


def admin_call(method: str, call: str, body: bytes = b"", /, **query: str) -> Request:
    return Request(method, f"/minio/admin/v3/{call}", query, body=body)


class Client:
    def __init__(self, name: str, address: str) -> None:
        self.name, self.address, self.connection = name, address, http.client.HTTPConnection(address, timeout=120)

    def send(self, request: Request, key: Key | None = ROOT, service: str = "s3") -> tuple[int, bytes]:
        path, query = quote(request.path), urlencode(sorted(request.query.items()), quote_via=quote)
        headers = {"host": self.address, **request.headers}
        if key:
            now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(request.body).hexdigest()
            headers |= {"x-amz-date": now, "x-amz-content-sha256": digest} | ({"x-amz-security-token": key.token} if key.token else {})
            names, scope = sorted(headers), f"{now[:8]}/us-east-1/{service}/aws4_request"
            canonical = "\n".join([request.method, path, query, *(f"{name}:{headers[name]}" for name in names), "", ";".join(names), digest])
            tag = f"AWS4{key.secret}".encode()
            for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
                tag = hmac.digest(tag, part.encode(), "sha256")
            headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={key.name}/{scope}, SignedHeaders={';'.join(names)}, Signature={tag.hex()}"

        def attempt() -> tuple[int, bytes]:
            self.connection.request(request.method, f"{path}?{query}".rstrip("?"), request.body, headers)
            response = self.connection.getresponse()
            return response.status, response.read()

        try:
            return attempt()
        except ConnectionError:  # The server has closed the idle connection.
            self.connection.close()
            return attempt()

    def require(self, request: Request, key: Key = ROOT) -> bytes:
        status, body = self.send(request, key)
        assert status < 300, f"{self.name}: {request} {request.body[:2000]!r}: {status} {body!r}"
        return body

    def allows(self, request: Request, key: Key | None) -> bool:
        """`key` is None if the server has refused to issue it."""
        return key is not None and self.accepts(request, key)

    def accepts(self, request: Request, key: Key | None) -> bool:
        """Without a key, the request is anonymous."""
        status, body = self.send(request, key)
        assert status in (200, 204, 403, 404), f"{self.name}: {request}: {status} {body!r}"
        # DeleteObjects reports a denial in the body.
        return status != 403 and not (status == 200 and b"<Error>" in body)

    def assume_role(self, form: dict[str, str], key: Key | None) -> Key | None:
        body = urlencode({"Version": "2011-06-15", **form}).encode()
        status, body = self.send(Request("POST", "/", {}, {"content-type": "application/x-www-form-urlencoded"}, body), key, "sts")
        if status != 200:
            return None
        result = ElementTree.fromstring(body)
        return Key(*(result.findtext(f".//{{*}}{name}", "") for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")))
