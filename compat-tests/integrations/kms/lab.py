"""The servers of one test, and checks of what they serve and store."""

import base64
import json
import os
import subprocess
import tempfile
import tomllib
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from botocore.config import Config  # type: ignore[import-untyped]
from botocore.exceptions import ClientError  # type: ignore[import-untyped]
from botocore.session import Session  # type: ignore[import-untyped]

from harness import Server, free_port, until
from integrations.kms.vault import Vault

ROOT = ("root", "k7Qw2-secret-for-one-run")
BUCKET = "demo"
SESSION = Session()


class Lab:
    def __init__(self, stack: ExitStack, binary: Path) -> None:
        self.stack, self.binary = stack, str(binary)
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        # Vault also listens on the next port, for its cluster.
        self.vault = Vault(stack, self.home, free_port(2))
        self.environment = {
            "PATH": f"{binary.parent}:{os.environ['PATH']}",
            "MINIKV_ROOT_ACCESS_KEY": ROOT[0],
            "MINIKV_ROOT_SECRET_KEY": ROOT[1],
            "AWS_ACCESS_KEY_ID": ROOT[0],
            "AWS_SECRET_ACCESS_KEY": ROOT[1],
            "MINIKV_STORE_SEGMENT_MIB": "8",
            "MINIKV_GROUPS": "1",
        }

    def master_keys(self, ring: str) -> list[str]:
        """The keys of a ring that Vault protects, decrypted without minikv."""
        versions = [version for key in tomllib.loads(ring)["keys"] for version in key["versions"]]
        return [self.vault.shell(f"vault write -field plaintext transit/decrypt/minikv ciphertext={version['ciphertext']}") for version in versions]

    def files_with(self, keys: list[str], directory: str = ".") -> list[Path]:
        forms = [form for key in keys for form in (key.encode(), base64.b64decode(key))]

        def has_key(path: Path) -> bool:
            try:
                content = path.read_bytes()
            except FileNotFoundError:
                return False
            if path.suffix in (".zst", ".page"):
                content = subprocess.check_output(["zstd", "-d"], input=content)
            return any(form in content for form in forms)

        paths = (Path(parent, name) for parent, _, names in os.walk(self.home / directory) for name in names if name != "ballast")
        return [path for path in paths if has_key(path)]


class Store(Server):
    def __init__(self, lab: Lab, name: str, *arguments: str) -> None:
        super().__init__(lab.binary, lab.home, name, lab.environment)
        self.lab, self.arguments = lab, list(arguments or ("--data-dir", name))
        lab.stack.callback(self.kill)

    def restart(self, variables: dict[str, str]) -> Store:
        self.kill()
        self.environment = self.lab.environment | variables
        self.start(*self.arguments)
        return self

    def shell(self, script: str) -> str:
        return self.lab.vault.shell(script, self.environment | {"MINIKV_DATA_DIR": self.name})

    def fails(self, *arguments: str, **variables: str) -> str:
        line = [self.lab.binary, *arguments, "--data-dir", self.name]
        done = subprocess.run(line, cwd=self.home, env=self.environment | variables, capture_output=True, text=True, check=False, timeout=300)
        assert done.returncode != 0, f"{arguments} succeeded"
        return done.stderr

    def ring(self) -> str:
        return (self.home / self.name / "keyring.toml").read_text()

    def invitation(self, *options: str) -> str:
        token = self.command("cluster", "token", *options)
        return f"{token['token']}@{token['address']}"

    def warnings(self) -> str:
        return json.dumps(json.loads(self.run("status", "--json").stdout).get("failing_jobs", []))

    def has_warnings(self) -> bool:
        return self.warnings() != "[]"

    def warns(self, text: str) -> None:
        until(f"{self.name} warns of {text}", lambda: text in self.warnings(), interval=1)

    def recovers(self) -> None:
        until(f"{self.name} has no failing job", lambda: self.warnings() == "[]", interval=1)

    def new_user(self, name: str) -> tuple[str, str]:
        self.command("user", "create", name, "--policy", "readwrite")
        key = self.command("access-key", "create", "--user", name)
        return key["access_key"], key["secret_key"]

    def client(self, credentials: tuple[str, ...] = ROOT, service: str = "s3") -> Any:
        keys = dict(zip(("aws_access_key_id", "aws_secret_access_key", "aws_session_token"), credentials))
        config = Config(retries={"total_max_attempts": 1}, proxies={})
        return SESSION.create_client(service, endpoint_url=f"http://{self.s3}", region_name="us-east-1", config=config, **keys)

    def put(self, key: str, **options: str) -> Any:
        return self.client().put_object(Bucket=BUCKET, Key=key, Body=key.encode(), **options)

    def encrypt(self, key: str) -> None:
        self.put(key, ServerSideEncryption="AES256")

    def reads(self, *keys: str, credentials: tuple[str, ...] = ROOT) -> None:
        for key in keys:
            assert self.client(credentials).get_object(Bucket=BUCKET, Key=key)["Body"].read() == key.encode()

    def assert_locked(self, key: str) -> None:
        for error in (error_of(lambda: self.reads(key)), error_of(lambda: self.encrypt("rejected"))):
            assert "ServiceUnavailable" in error and "key management service" in error, error


def error_of(request: Callable[[], object]) -> str:
    """Empty if the request succeeds."""
    try:
        request()
    except ClientError as error:
        return str(error)
    return ""
