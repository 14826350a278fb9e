"""A minikv or a MinIO with the same root key, and listeners to its events."""

import http.client
import json
import os
import socket
import tempfile
import threading
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import boto3  # type: ignore[import-untyped]
from botocore import auth, awsrequest, config, credentials  # type: ignore[import-untyped]

from harness import Server, free_port, start_minio

LOGIN = "root-user", "root-password-4711"


class Store:
    def __init__(self, stack: ExitStack, binary: str | None) -> None:
        """Starts MinIO if there is no binary."""
        self.stack, self.name, self.agent = stack, "minikv" if binary else "MinIO", "setup"
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.home), "MINIO_ROOT_USER": LOGIN[0], "MINIO_ROOT_PASSWORD": LOGIN[1]}
        if binary:
            keys = {"AWS_ACCESS_KEY_ID": LOGIN[0], "AWS_SECRET_ACCESS_KEY": LOGIN[1]}
            self.server = Server(binary, self.home, self.name, environment | keys | {"MINIKV_STORE_LIFECYCLE_DAY_SECONDS": "8"})
            stack.callback(self.server.kill)
            self.server.start("--data-dir", "data")
            self.address = self.server.s3
        else:
            self.address = f"127.0.0.1:{free_port()}"
            stack.enter_context(start_minio(self.home / "data", self.address, environment | {"GOMAXPROCS": "1"}))
        self.url = f"http://{self.address}"
        settings = config.Config(signature_version="s3v4", response_checksum_validation="when_required", request_checksum_calculation="when_required")
        self.s3 = boto3.client("s3", "us-east-1", endpoint_url=self.url, aws_access_key_id=LOGIN[0], aws_secret_access_key=LOGIN[1], config=settings)
        self.s3.meta.events.register("before-send.s3", lambda request, **_: request.headers.update({"User-Agent": self.agent}))

    def set_versioning(self, bucket: str, status: str) -> None:
        self.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})

    def keys(self, bucket: str) -> list[str]:
        return [entry["Key"] for entry in self.s3.list_objects_v2(Bucket=bucket).get("Contents", [])]

    def listen(self, subscription: Subscription) -> list[Any]:
        """Returns the list of records, which grows until the store stops."""
        fields = [*(("events", name) for name in subscription.events), ("ping", "1"), ("prefix", subscription.prefix), ("suffix", subscription.suffix)]
        path, records = f"/{subscription.bucket}?{urlencode(sorted(fields), quote_via=quote)}", list[Any]()
        request = awsrequest.AWSRequest("GET", self.url + path)
        auth.S3SigV4Auth(credentials.Credentials(*LOGIN), "s3", "us-east-1").add_auth(request)
        connection = http.client.HTTPConnection(self.address, timeout=300)
        connection.request("GET", path, headers=dict(request.headers))
        response = connection.getresponse()
        assert response.status == 200, f"{self.name}: {subscription}: {response.status} {response.read()!r}"

        def read() -> None:
            with suppress(OSError, http.client.HTTPException):
                for line in filter(bytes.strip, response):
                    records.extend(json.loads(line)["Records"] or [])

        threading.Thread(target=read, daemon=True).start()
        self.stack.callback(connection.sock.shutdown, socket.SHUT_RDWR)
        return records


@dataclass(frozen=True)
class Subscription:
    # Empty for all buckets.
    bucket: str
    events: tuple[str, ...]
    prefix: str = ""
    suffix: str = ""
