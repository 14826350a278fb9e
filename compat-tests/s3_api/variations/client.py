"""Signs a request and sends it exactly as it is spelled, which an SDK would not do."""

import base64
import hashlib
import hmac
import http.client
import time
from dataclasses import dataclass, field
from random import Random
from typing import NamedTuple
from urllib.parse import quote

ACCESS_KEY, SECRET_KEY = "root-user", "root-password-4711"
BASIC_TIME = "%Y%m%dT%H%M%SZ"


@dataclass
class Request:
    method: str
    path: str
    query: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    body: str = ""
    encoding: str = "utf-8"
    # The header that has the time of the signature, and its format.
    signed_at: tuple[str, str] = ("x-amz-date", BASIC_TIME)
    # Headers and parameters that are sent twice.
    repeated: tuple[str, ...] = ()


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


class Client:
    def __init__(self, name: str, address: str) -> None:
        self.name, self.address, self.connection = name, address, http.client.HTTPConnection(address, timeout=120)
        # What `$KEY`, `$UPLOAD` and `$VERSION` stand for on this server.
        self.variables: dict[str, str] = {}

    def expand(self, text: str) -> str:
        for name, value in self.variables.items():
            text = text.replace(name, value)
        return text

    def send(self, request: Request, random: Random | None = None) -> Response:
        """`random` varies what HTTP leaves open: order, the case of names, and padding."""
        body, path, now = self.expand(request.body).encode(request.encoding), self.expand(request.path), time.gmtime()
        fields = {"host": self.address, "x-amz-content-sha256": hashlib.sha256(body).hexdigest(), request.signed_at[0]: time.strftime(request.signed_at[1], now)}
        if body:
            fields["content-md5"] = base64.b64encode(hashlib.md5(body).digest()).decode()
        fields |= {name: self.expand(value) for name, value in request.headers.items()}
        headers = [*fields.items(), *(pair for pair in fields.items() if pair[0] in request.repeated)]
        pairs = [*request.query.items(), *(pair for pair in request.query.items() if pair[0] in request.repeated)]
        query = [f"{name}={quote(self.expand(value), safe='')}" for name, value in sorted(pairs)]
        headers.append(("authorization", authorization(f"{request.method}\n{path}\n{'&'.join(query)}", headers, time.strftime(BASIC_TIME, now))))
        if body or request.method in ("PUT", "POST"):
            headers.append(("content-length", str(len(body))))
        if random:
            cases, pads = (str.lower, str.upper, str.title), ("", "", " ", "\t")
            headers = [(random.choice(cases)(name), random.choice(pads) + value + random.choice(pads)) for name, value in headers]
            query = [random.choice([one, one.removesuffix("="), one.replace("%2F", "/"), one.replace("%2F", "%2f"), one.replace("%20", "+")]) for one in query]
            random.shuffle(headers)
            random.shuffle(query)
        target = f"{path}?{'&'.join(query)}".removesuffix("?")
        try:
            return self.exchange(request.method, target, headers, body)
        except ConnectionError:  # The server has closed the idle connection.
            self.connection.close()
            return self.exchange(request.method, target, headers, body)

    def exchange(self, method: str, target: str, headers: list[tuple[str, str]], body: bytes) -> Response:
        self.connection.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
        for name, value in headers:
            self.connection.putheader(name, value)
        self.connection.endheaders(body)
        response = self.connection.getresponse()
        return Response(response.status, {name.lower(): value for name, value in response.getheaders()}, response.read())

    def require(self, request: Request) -> Response:
        response = self.send(request)
        assert response.status < 300, f"{self.name}: {request}: {response}"
        return response


def authorization(start: str, headers: list[tuple[str, str]], now: str) -> str:
    """`start`: the method, path and query of the canonical request."""
    names, scope = sorted(dict(headers)), f"{now[:8]}/us-east-1/s3/aws4_request"
    lines = [f"{name}:{','.join(' '.join(value.split()) for other, value in headers if other == name)}" for name in names]
    canonical = "\n".join([start, *lines, "", ";".join(names), dict(headers)["x-amz-content-sha256"]])
    tag = f"AWS4{SECRET_KEY}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
        tag = hmac.digest(tag, part.encode(), "sha256")
    return f"AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={';'.join(names)}, Signature={tag.hex()}"
