"""NATS with and without JetStream, and servers for each of its kinds of authentication."""

import base64
import binascii
import json
import queue
import socket
import threading
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from harness import Process, free_port

from .broker import HOST, LOGIN, MAX_MESSAGE_BYTES, PASSWORD, USER, Broker, Case, Message

ACCOUNT_KEY, OPERATOR_KEY, SEED, USER_KEY = 0, 14 << 3, 18 << 3, 20 << 3


class NKey:
    def __init__(self, role: int) -> None:
        def encode(data: bytes) -> str:
            return base64.b32encode(data + binascii.crc_hqx(data, 0).to_bytes(2, "little")).decode().rstrip("=")

        self.key = Ed25519PrivateKey.generate()
        self.public = encode(bytes([role]) + self.key.public_key().public_bytes_raw())
        self.seed = encode(bytes([SEED | role >> 5, (role & 31) << 3]) + self.key.private_bytes_raw())

    def issue(self, subject: NKey, **claims: object) -> str:
        def encode(data: bytes) -> bytes:
            return base64.urlsafe_b64encode(data).rstrip(b"=")

        parts = {"typ": "JWT", "alg": "ed25519-nkey"}, {"iss": self.public, "sub": subject.public, "nats": {"version": 2, **claims}}
        signed = b".".join(encode(json.dumps(part).encode()) for part in parts)
        return (signed + b"." + encode(self.key.sign(signed))).decode()


class Nats(Broker):
    kind, tls_scheme, keeps_all = "nats", "nats+tls", False
    subscription, max_payload = "events", MAX_MESSAGE_BYTES
    users = f"""authorization {{ timeout: 60, users: [
        {{ user: {USER}, password: "{PASSWORD}" }}
        {{ user: writer, password: "{PASSWORD}", permissions: {{ publish: events, subscribe: {{ deny: ">" }} }} }}
        {{ user: reader, password: "{PASSWORD}", permissions: {{ publish: {{ deny: ">" }} }} }} ] }}"""

    def serve(self, port: int, settings: str) -> Process:
        return self.spawn(["nats-server", "-a", HOST, "-p", str(port), "-c", self.write(f"{port}.conf", settings)], port)

    def start(self) -> None:
        self.daemon = self.serve(self.port, f'{self.users}\nmax_payload: {self.max_payload}\njetstream {{ store_dir: "{self.home}" }}')
        self.socket = self.cleanup.enter_context(socket.create_connection((HOST, self.port)))
        self.inbox: queue.Queue[Any] = queue.Queue()
        self.send("CONNECT " + json.dumps({"user": USER, "pass": PASSWORD, "verbose": False}), f"SUB {self.subscription} 1", "PING")
        threading.Thread(target=self.read, daemon=True).start()
        self.inbox.get(timeout=60)

    def send(self, *lines: str) -> None:
        self.socket.sendall("".join(line + "\r\n" for line in lines).encode())

    def read(self) -> None:
        with suppress(ConnectionError), self.socket.makefile("rb") as lines:
            for line in lines:
                if line.startswith(b"MSG"):
                    self.inbox.put(json.loads(lines.read(int(line.split()[-1]))))
                elif line.startswith(b"PONG"):
                    self.inbox.put(None)
                elif line.startswith(b"PING"):
                    self.send("PONG")

    def variables(self) -> dict[str, str]:
        return {"ADDRESS": self.address, "SUBJECT": "events", "USERNAME": "writer", "PASSWORD": PASSWORD}

    def options(self) -> dict[str, str]:
        return LOGIN | {"subject": "events"}

    def receive(self) -> list[Message]:
        return [{"body": self.inbox.get()} for _ in range(self.inbox.qsize())]

    def cases(self) -> Iterator[Case]:
        self.serve(self.tls_port, self.users + '\ntls { cert_file: "server.crt", key_file: "server.key", ca_file: "ca.crt", verify: true, timeout: 60 }')
        yield from super().cases()
        yield self.url, self.options() | {"username": "reader"}, "violation for publish"
        yield self.url, self.options() | {"username": "writer", "subject": "other"}, "violation for publish"
        operator, account, user = NKey(OPERATOR_KEY), NKey(ACCOUNT_KEY), NKey(USER_KEY)
        limits = {"subs": -1, "data": -1, "payload": -1}
        blocks = {"NATS USER JWT": account.issue(user, type="user", **limits), "USER NKEY SEED": user.seed}
        credentials = "".join(f"-----BEGIN {name}-----\r\n{text}\r\n------END {name}------\r\n\r\n" for name, text in blocks.items())
        accounts = f"""operator: "{operator.issue(operator, type="operator")}"
            resolver: MEMORY
            resolver_preload: {{ {account.public}: "{operator.issue(account, type="account", limits=limits | {"conn": -1})}" }}"""
        for option, value, settings in (
            ("token", PASSWORD, f'authorization {{ token: "{PASSWORD}" }}'),
            ("nkey-seed", user.seed, f"authorization {{ users: [{{ nkey: {user.public} }}] }}"),
            ("credentials", credentials, accounts),
        ):
            self.serve(port := free_port(), settings)
            yield f"nats://{HOST}:{port}", {"subject": "events"}, "auth"
            yield f"nats://{HOST}:{port}", {"subject": "events", option: value}, None


class JetStream(Nats):
    keeps_all, subscription, received = True, "reply", 0
    max_payload = MAX_MESSAGE_BYTES + 2000

    def request(self, call: str, **fields: object) -> Any:
        body = json.dumps(fields)
        self.send(f"PUB $JS.API.STREAM.{call} reply {len(body)}", body)
        return self.inbox.get(timeout=60)

    def start(self) -> None:
        super().start()
        for name, limit in ("events", MAX_MESSAGE_BYTES), ("small", 1):
            assert "error" not in self.request(f"CREATE.{name}", name=name, subjects=[name], max_msg_size=limit)

    def variables(self) -> dict[str, str]:
        return super().variables() | {"USERNAME": USER, "JETSTREAM": "on"}

    def options(self) -> dict[str, str]:
        return super().options() | {"jetstream": "true"}

    def receive(self) -> list[Message]:
        messages = []
        while stored := self.request("MSG.GET.events", seq=self.received + 1).get("message"):
            self.received += 1
            messages.append({"body": json.loads(base64.b64decode(stored["data"]))})
        return messages

    def cases(self) -> Iterator[Case]:
        yield self.url, self.options(), None
        yield self.url, self.options() | {"subject": "other"}, "no JetStream stream"
        yield self.url, self.options() | {"subject": "small"}, "too large"
        yield self.url, self.options() | {"username": "reader"}, "violation for publish"
