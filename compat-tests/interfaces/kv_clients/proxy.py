"""A TCP proxy in front of a node's HTTP port, which loses or delays what passes through it."""

import math
import socket
import threading
import time
from contextlib import ExitStack, suppress

from harness import HOST


class Proxy:
    def __init__(self, cleanup: ExitStack, port: int) -> None:
        self.port, self.listener = port, cleanup.enter_context(socket.create_server((HOST, 0)))
        self.url = f"http://{HOST}:{self.listener.getsockname()[1]}"
        # Further requests are lost. Only for requests without a body.
        self.requests_left = math.inf
        self.loses_responses, self.response_delay = False, 0.0
        # If set, replaces the node's responses.
        self.canned_response = b""
        self.sockets: list[socket.socket] = []
        cleanup.callback(self.break_connections)
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                client, server = self.listener.accept()[0], socket.socket()
                self.sockets += [client, server]
                if server.connect_ex((HOST, self.port)):
                    self.break_connections()
                for forward in self.forward_requests, self.forward_responses:
                    threading.Thread(target=forward, args=[client, server], daemon=True).start()

    def forward_requests(self, client: socket.socket, server: socket.socket) -> None:
        with suppress(OSError):
            while data := client.recv(1 << 16):
                if self.requests_left:
                    self.requests_left -= 1
                    server.sendall(data)

    def forward_responses(self, client: socket.socket, server: socket.socket) -> None:
        with suppress(OSError):
            while data := server.recv(1 << 16):
                time.sleep(self.response_delay)
                if not self.loses_responses:
                    client.sendall(self.canned_response or data)
            client.shutdown(socket.SHUT_RDWR)

    def respond_with(self, status: int, body: str) -> None:
        self.canned_response = f"HTTP/1.1 {status} Canned\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n{body}".encode()

    def break_connections(self) -> None:
        while self.sockets:
            with self.sockets.pop() as connection, suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
