"""Signed requests to either port. Unlike an SDK, it signs with any clock and never retries."""

import hashlib
import hmac
import http.client
import time
from base64 import b64encode
from dataclasses import dataclass
from urllib.parse import parse_qsl, quote

ACCESS, SECRET = "accidents-access-key", "accidents-secret-key-for-one-run"
ROOT = ACCESS, SECRET


@dataclass(frozen=True)
class Response:
    status: int  # 0 if there was no complete response
    body: bytes
    headers: dict[str, str]

    @property
    def ok(self) -> bool:
        return 200 <= self.status < 300

    def __str__(self) -> str:
        return f"{self.status} with {len(self.body)} bytes" if self.ok else f"{self.status} {self.body[:500].decode(errors='replace')}"


def sign(address: str, service: str, method: str, url: str, headers: dict[str, str], now: float, user: tuple[str, str]) -> tuple[str, dict[str, str]]:
    """Returns the request's target and all of its headers."""
    path, _, query = url.partition("?")
    query = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(parse_qsl(query, keep_blank_values=True)))
    date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(now))
    payload = headers.get("x-amz-content-sha256", "UNSIGNED-PAYLOAD")
    headers = headers | {"host": address, "x-amz-date": date, "x-amz-content-sha256": payload}
    names, scope = ";".join(sorted(headers)), f"{date[:8]}/us-east-1/{service}/aws4_request"
    lines = "".join(f"{name}:{value}\n" for name, value in sorted(headers.items()))
    digest = hashlib.sha256(f"{method}\n{path}\n{query}\n{lines}\n{names}\n{payload}".encode()).hexdigest()
    key = f"AWS4{user[1]}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    signature = hmac.digest(key, f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{digest}".encode(), "sha256").hex()
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={user[0]}/{scope}, SignedHeaders={names}, Signature={signature}"
    return f"{path}?{query}" if query else path, headers


def send(
    address: str, service: str, method: str, url: str, body: bytes, headers: dict[str, str], now: float, timeout: float, user: tuple[str, str] = ROOT
) -> Response:
    if body and service == "s3":
        headers = headers | {"content-md5": b64encode(hashlib.md5(body).digest()).decode()}
    if body and url.startswith("/admin/"):
        headers = headers | {"x-amz-content-sha256": hashlib.sha256(body).hexdigest()}
    target, headers = sign(address, service, method, url, headers, now, user)
    connection = http.client.HTTPConnection(address, timeout=timeout)
    try:
        connection.request(method, target, body, headers)
        response = connection.getresponse()
        return Response(response.status, response.read(), {name.lower(): value for name, value in response.getheaders()})
    except (OSError, http.client.HTTPException) as error:
        return Response(0, repr(error).encode(), {})
    finally:
        connection.close()
