"""The two stores of the model test, a small S3 client, and a network link that can fail."""

import base64
import hashlib
import http.client
import os
import socket
import subprocess
import threading
from collections.abc import Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

from botocore.auth import S3SigV4Auth  # type: ignore[import-untyped]
from botocore.awsrequest import AWSRequest  # type: ignore[import-untyped]
from botocore.credentials import Credentials  # type: ignore[import-untyped]

from harness import HOST, Server, free_port, start_minio, until

KEY, SECRET = "root-user", "root-password-4711"
Headers = Mapping[str, str]


@dataclass
class Response:
    status: int
    headers: dict[str, str]
    body: bytes

    def elements(self, *names: str) -> list[ElementTree.Element]:
        """At any depth, in the order of the document."""
        return [found for found in ElementTree.fromstring(self.body).iter() if found.tag.split("}")[-1] in names]


def send(address: str, method: str, path: str, body: bytes, headers: Headers) -> Response:
    """Repeats the request while the server restarts, so a write may take effect twice."""

    def attempt() -> Response | None:
        with suppress(OSError, http.client.HTTPException), closing(http.client.HTTPConnection(address, timeout=60)) as link:
            link.request(method, path, body, dict(headers))
            reply = link.getresponse()
            response = Response(reply.status, {name.lower(): value for name, value in reply.getheaders()}, reply.read())
            return None if response.status == 503 else response
        return None

    response = until(f"{address} responds", attempt, 120, 0.1)
    assert response
    return response


@dataclass
class Bucket:
    address: str
    name: str
    # The port of the key-value API, if the store is minikv.
    http: str | None

    def call(self, method: str, path: str = "", body: str = "", headers: Headers | None = None) -> Response:
        """`path` is `/KEY`, `?QUERY`, or both."""
        data = body.encode()
        digest = {"content-md5": base64.b64encode(hashlib.md5(data).digest()).decode()} if data else {}
        request = AWSRequest(method, f"http://{self.address}/{self.name}{path}", {**digest, **(headers or {})}, data)
        S3SigV4Auth(Credentials(KEY, SECRET), "s3", "us-east-1").add_auth(request)
        return send(self.address, method, f"/{self.name}{path}", data, dict(request.headers))

    def must(self, method: str, path: str = "", body: str = "", headers: Headers | None = None) -> Response:
        response = self.call(method, path, body, headers)
        assert response.status < 300 or b"BucketAlreadyOwnedByYou" in response.body, (method, self.name, path, response)
        return response

    def anonymous(self, path: str) -> int:
        return send(self.address, "GET", f"/{self.name}{path}", b"", {}).status

    def key_value(self, method: str, path: str) -> Response:
        assert self.http
        basic = base64.b64encode(f"{KEY}:{SECRET}".encode()).decode()
        return send(self.http, method, f"/kv/v1/{self.name}{path}", b"", {"authorization": f"Basic {basic}"})

    def create(self, is_versioned: bool, has_lock: bool) -> None:
        self.must("PUT", headers={"x-amz-bucket-object-lock-enabled": "true"} if has_lock else {})
        if is_versioned:
            self.must("PUT", "?versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")


class Link:
    """Forwards connections to a store, except while it is down."""

    def __init__(self, address: str) -> None:
        self.port, self.is_down = int(address.split(":")[1]), False
        self.listener = socket.create_server((HOST, 0))
        self.url = f"http://{HOST}:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=[self.listener.accept()[0]], daemon=True).start()

    def serve(self, near: socket.socket) -> None:
        with suppress(OSError), near, socket.create_connection((HOST, self.port)) as far:
            threading.Thread(target=self.forward, args=[far, near], daemon=True).start()
            self.forward(near, far)

    def forward(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            while (data := source.recv(1 << 16)) and not self.is_down:
                sink.sendall(data)
        for end in source, sink:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.is_down = True
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


class Stores:
    """`main` imports from the other store, and replicates to it."""

    def __init__(self, stack: ExitStack, binary: str, home: Path, with_minio: bool) -> None:
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home), "MINIKV_ROOT_ACCESS_KEY": KEY, "MINIKV_ROOT_SECRET_KEY": SECRET}
        self.environment |= {"MINIKV_FROM_ACCESS_KEY": KEY, "MINIKV_FROM_SECRET_KEY": SECRET, "MINIKV_OUTBOUND_ATTEMPTS": "3"}
        self.environment["MINIKV_SSE_C_OVER_HTTP"] = "true"
        (home / "secret").write_text(SECRET)
        self.servers = [Server(binary, home, name, self.environment) for name in (["main"] if with_minio else ["main", "other"])]
        for server in self.servers:
            stack.callback(server.kill)
            server.start("--data-dir", server.name)
        self.main = self.servers[0]
        self.other_s3 = f"{HOST}:{free_port()}" if with_minio else self.servers[1].s3
        self.other_http = None if with_minio else self.servers[1].http
        if with_minio:
            kms = "main:" + base64.b64encode(os.urandom(32)).decode()
            variables = {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_CI_CD": "1", "MINIO_KMS_SECRET_KEY": kms}
            stack.enter_context(start_minio(home / "minio", self.other_s3, self.environment | variables))

    def buckets(self, name: str) -> tuple[Bucket, Bucket]:
        """In the main store, and in the other."""
        return Bucket(self.main.s3, name, self.main.http), Bucket(self.other_s3, name, self.other_http)

    def command(self, *arguments: str) -> str:
        """Repeats the command while the server restarts."""
        runs: list[subprocess.CompletedProcess[str]] = []

        def attempt() -> bool:
            runs.append(self.main.run(*arguments))
            return runs[-1].returncode != 6

        until(f"`{arguments}` reaches the server", attempt, 120)
        assert runs[-1].returncode == 0, runs[-1]
        return runs[-1].stdout
