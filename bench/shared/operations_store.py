"""A store with unrelated items for `operations.py`, and the measurement of one call to it."""

import hashlib
import json
import re
import threading
import time
from base64 import b64encode, urlsafe_b64encode
from collections import defaultdict
from dataclasses import dataclass, field
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from faults.accidents.client import ROOT, Response, sign
from faults.accidents.cost import cpu_ms
from faults.accidents.node import Node
from faults.accidents.objects import in_parallel

REPOSITORY = Path(__file__).resolve().parents[2]
TENANT = "tenant-access-key", "tenant-secret-key"
POLICY = json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/*"}]})
Body = bytes | str | dict[str, Any]


def routed_operations(node: Node) -> set[str]:
    """The OpenAPI document is generated from the route table of the HTTP port."""
    source = REPOSITORY / "gateway/s3/src"
    tables = [
        re.findall(r'\broute\(\s*"(\w+)"', (source / "route_table.rs").read_text()),
        [f"minio:{name}" for name in re.findall(r"\bCall::(\w+)", (source / "minio_admin/mod.rs").read_text())],
        [operation["operationId"] for methods in node.report("openapi.json")["paths"].values() for operation in methods.values()],
    ]
    assert all(tables), "a route table has changed its form"
    return {name for table in tables for name in table}


def xml(**elements: Any) -> str:
    return "".join(f"<{name}>{xml(**value) if isinstance(value, dict) else value}</{name}>" for name, value in elements.items())


LIFECYCLE = xml(LifecycleConfiguration={"Rule": {"ID": "old", "Status": "Enabled", "Filter": "", "Expiration": {"Days": 30}}})
VERSIONING = xml(VersioningConfiguration={"Status": "Enabled"})


def notification(target: str) -> str:
    return xml(NotificationConfiguration={"QueueConfiguration": {"Queue": f"arn:minikv:sqs::{target}:webhook", "Event": "s3:ObjectCreated:*"}})


def replication(site: str) -> str:
    rule = {"ID": "all", "Priority": 1, "Status": "Enabled", "Filter": "", "DeleteMarkerReplication": {"Status": "Enabled"}}
    return xml(ReplicationConfiguration={"Role": "", "Rule": rule | {"Destination": {"Bucket": f"arn:minikv:replication::{site}:data"}}})


def base64url(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")


def exchange(s3: HTTPConnection, http: HTTPConnection, request: str, body: Body, user: tuple[str, str] | None, headers: dict[str, str]) -> Response:
    """Sends `METHOD URL` to the port that serves it, signed if there is a user. A relative URL is one of the admin API."""
    method, url = request.split(" ")
    url = url if url.startswith("/") else f"/admin/v1/{url}"
    is_http = url.startswith(("/admin/", "/kv/", "/console/", "/health/", "/livez", "/readyz", "/metrics"))
    connection, service = (http, "minikv") if is_http else (s3, "s3")
    body = json.dumps(body) if isinstance(body, dict) else body
    body = body.encode() if isinstance(body, str) else body
    headers = {header.replace("_", "-"): value for header, value in headers.items()}
    if user:
        headers["x-amz-content-sha256"] = hashlib.sha256(body).hexdigest()
        if body and not is_http:
            headers["content-md5"] = b64encode(hashlib.md5(body).digest()).decode()
        url, headers = sign(f"{connection.host}:{connection.port}", service, method, url, headers, time.time(), user)
    connection.request(method, url, body, headers)
    reply = connection.getresponse()
    return Response(reply.status, reply.read(), {header.lower(): value for header, value in reply.getheaders()})


class Peers:
    """What a store connects to: a replication site, and one server that is both a webhook and an OpenID Connect provider."""

    def __init__(self, site: Node) -> None:
        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.rfile.read(int(self.headers.get("content-length", 0)))
                self.wfile.write(f"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {len(document)}\r\n\r\n{document}".encode())

            do_POST = do_GET

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url, self.key = f"http://127.0.0.1:{server.server_port}", Ed25519PrivateKey.generate()
        keys = [{"kty": "OKP", "crv": "Ed25519", "x": base64url(self.key.public_key().public_bytes_raw())}]
        document = json.dumps({"keys": keys, **dict.fromkeys(["issuer", "jwks_uri", "authorization_endpoint", "token_endpoint"], self.url)})
        threading.Thread(target=server.serve_forever, daemon=True).start()
        site.require("PUT", "/data?versioning", VERSIONING.encode())
        self.site = {"endpoint": f"http://{site.s3}", "access_key": ROOT[0], "secret_key": ROOT[1]}

    def token(self, **claims: object) -> str:
        claims = {"iss": self.url, "aud": "store", "sub": "ann", "exp": int(time.time()) + 3600} | claims
        signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "EdDSA"}, claims))
        return f"{signed}.{base64url(self.key.sign(signed.encode()))}"


@dataclass
class Samples:
    costs: list[float] = field(default_factory=list)
    response_bytes: int = 0
    status: int = 0

    @property
    def cost(self) -> float:
        """The lower quartile, because noise only adds time."""
        return sorted(self.costs)[len(self.costs) // 4]


def unrelated(number: int) -> dict[str, list[dict[str, Any]]]:
    """A tenant with one item of each kind, and the same items in the tenant of the measured calls."""
    tenant = f"other-{number}"
    state: dict[str, list[dict[str, Any]]] = defaultdict(list)
    state["tenants"].append({"name": tenant, "quota": {"objects": 1000}, "rate-limits": {"requests-per-second": 1000}})
    for name, owner in (tenant, "default"), (f"own-{number}", tenant):
        item = {"name": name, "tenant": owner}
        state["buckets"].append(item | {"versioning": "enabled"})
        state["policies"].append(item | {"document": POLICY})
        state["groups"].append(item | {"policies": [name]})
        state["users"].append(item | {"policies": [name], "groups": [name]})
        state["keys"] += [{"access-key": f"{name}-{key}", "secret": TENANT[1], "user": name, "tenant": owner} for key in range(2)]
    return state


class Store:
    def __init__(self, node: Node, peers: Peers, size: int) -> None:
        self.node, self.peers = node, peers
        self.samples: dict[str, Samples] = defaultdict(Samples)
        self.connections = {address: HTTPConnection(address, timeout=120) for address in (node.s3, node.http)}
        state: dict[str, list[dict[str, Any]]] = {
            "tenants": [{"name": "small"}],
            "policies": [],
            "groups": [],
            "users": [{"name": "ann", "tenant": "small", "policies": ["tenant-admin"]}],
            "keys": [{"access-key": TENANT[0], "secret": TENANT[1], "user": "ann", "tenant": "small"}],
            "buckets": [{"name": "small", "tenant": "small"}, {"name": "locked", "object-lock": True}, {"name": "settings", "versioning": "enabled"}],
        }
        for number in range(size):
            for kind, items in unrelated(number).items():
                state[kind] += items
        node.require("POST", "/admin/v1/state", json.dumps(state).encode())
        in_parallel(self.add_objects, range(size))
        in_parallel(self.add_rules, [f"other-{number}" for number in range(size // 5)])

    def add_objects(self, number: int) -> None:
        """Enough that every shard of the small store has some."""
        writes = [{"put": f"other-{number}/{key}", "value": "x"} for key in range(20)]
        response = self.node.require("POST", "/kv/v1/_batch", json.dumps({"do": writes}).encode())
        assert b'"error"' not in response.body, response.body

    def add_rules(self, name: str) -> None:
        for url, body in {
            f"/admin/v1/targets/{name}": json.dumps({"url": self.peers.url}),
            f"/admin/v1/sites/{name}": json.dumps(self.peers.site),
            f"/admin/v1/quotas/buckets/{name}?objects=1000": "",
            f"/{name}?lifecycle": LIFECYCLE,
            f"/{name}?notification": notification(name),
            f"/{name}?replication": replication(name),
        }.items():
            self.node.require("PUT", url, body.encode())

    def reconnect(self) -> None:
        """The server closes idle connections."""
        for connection in self.connections.values():
            connection.close()
            connection.connect()
        # Otherwise the next call would be charged for accepting them.
        self.cpu_when_idle()

    def cpu_when_idle(self) -> float:
        """Waits briefly for the background work that a call has started."""
        now = cpu_ms(self.node)
        for _ in range(20):
            time.sleep(0.001)
            before, now = now, cpu_ms(self.node)
            if now == before:
                break
        return now

    def wait_for_background_work(self) -> None:
        """Waits until the server uses under 1% of a core, but at most ten seconds."""
        for _ in range(50):
            before = cpu_ms(self.node)
            time.sleep(0.2)
            if cpu_ms(self.node) - before < 2:
                return

    def __call__(self, name: str, request: str, body: Body = b"", status: int = 200, user: tuple[str, str] = ROOT, **headers: str) -> Response:
        """Measures `METHOD URL`, unless the name is empty.

        The first word of the name is the operation, and any others describe the variant.
        """
        before = cpu_ms(self.node)
        response = exchange(self.connections[self.node.s3], self.connections[self.node.http], request, body, user, headers)
        cost = self.cpu_when_idle() - before
        assert response.status == status, f"{name}: {request}: expected {status}, got {response}"
        if name:
            samples = self.samples[name]
            samples.costs.append(cost)
            samples.response_bytes, samples.status = len(response.body), status
        return response
