"""A proxy in front of MinIO, whose responses a test can replace or delay."""

import http.client
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from harness import HOST, free_port

# Takes a request's method and target. Returns a status and a body, or `None` to let MinIO respond.
type Rule = Callable[[str, str], tuple[int, bytes] | None]


class Proxy(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, minio: str, rule: Rule) -> None:
        port = free_port()
        super().__init__((HOST, port), Handler)
        self.minio, self.rule, self.address = minio, rule, f"{HOST}:{port}"
        self.targets: list[str] = []
        # A merged listing's response arrives in pieces over this time.
        self.listing_seconds = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def respond(self) -> None:
        sent = self.rfile.read(int(self.headers.get("content-length", 0)))
        self.server.targets.append(self.path)
        if replaced := self.server.rule(self.command, self.path):
            status, body = replaced
            headers = [("Content-Length", str(len(body)))]
        else:
            with closing(http.client.HTTPConnection(self.server.minio)) as link:
                link.request(self.command, self.path, sent, dict(self.headers))
                response = link.getresponse()
                status, body = response.status, response.read()
                headers = [(name, value) for name, value in response.getheaders() if name != "Transfer-Encoding"]
                headers += [("Content-Length", str(len(body)))] * (response.getheader("content-length") is None)
        pieces = self.server.listing_seconds if "max-keys" in self.path else 0
        self.send_response_only(status)
        for name, value in headers:
            self.send_header(name, value)
        self.end_headers()
        for at in range(pieces):
            self.wfile.write(body[at : at + 1])
            time.sleep(1)
        self.wfile.write(body[pieces:])

    def handle(self) -> None:
        # Tests kill both peers.
        with suppress(ConnectionError):
            super().handle()

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond

    def log_message(self, *_: Any) -> None:
        pass
