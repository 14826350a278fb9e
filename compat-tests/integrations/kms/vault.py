"""A real Vault on loopback, with TLS and storage that survives a restart, and the Kubernetes endpoint that it calls."""

import base64
import json
import os
import subprocess
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness import Process
from interfaces.manual.examples import CERTIFICATE
from interfaces.manual.shell import block

PAGE = "operations/key-management.md"


class Vault:
    def __init__(self, stack: ExitStack, home: Path, port: int) -> None:
        self.home, self.stack = home, stack
        address, ca = f"https://127.0.0.1:{port}", str(home / "ca.crt")
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(home), "VAULT_ADDR": address, "VAULT_CACERT": ca}
        self.address = {"MINIKV_VAULT_ADDR": address, "MINIKV_VAULT_CACERT": ca}
        self.with_token = self.address | {"MINIKV_VAULT_TOKEN_FILE": str(home / "vault-token")}
        self.shell(CERTIFICATE)
        listener = {"address": f"127.0.0.1:{port}", "tls_cert_file": ca, "tls_key_file": "key.pem"}
        config = {"storage": {"file": {"path": "vault"}}, "listener": {"tcp": listener}, "disable_mlock": True, "api_addr": address}
        (home / "vault.json").write_text(json.dumps(config))
        self.start()
        keys = json.loads(self.shell("vault operator init -key-shares 1 -key-threshold 1 -format json"))
        self.unseal_key, self.environment["VAULT_TOKEN"] = keys["unseal_keys_hex"][0], keys["root_token"]
        self.unseal()
        self.shell(block(PAGE, "secrets enable"))

    def shell(self, script: str, variables: dict[str, str] | None = None) -> str:
        environment = self.environment | (variables or {})
        done = subprocess.run(["bash", "-ec", script], cwd=self.home, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{script}: {done.stderr}"
        return done.stdout.strip()

    def start(self) -> None:
        path = self.home / "vault.log"
        path.unlink(missing_ok=True)
        self.process = self.stack.enter_context(Process(["vault", "server", "-config", "vault.json"], path, self.environment, self.home))
        self.process.ready_when(lambda: "server started" in path.read_text())

    def unseal(self) -> None:
        self.shell(f"vault operator unseal {self.unseal_key}")

    def kill(self) -> None:
        self.process.kill()

    def with_approle(self, options: str = "") -> dict[str, str]:
        role = "auth/approle/role/minikv"
        self.shell(f"vault auth enable approle; vault write {role} token_policies=minikv,lookup {options}")
        self.shell(f"vault policy write lookup - <<END\n{block(PAGE, 'secret-id/lookup', 'hcl')}END")
        return self.address | {
            "MINIKV_VAULT_ROLE_ID": self.shell(f"vault read -field role_id {role}/role-id"),
            "MINIKV_VAULT_SECRET_ID": self.shell(f"vault write -f -field secret_id {role}/secret-id"),
        }

    def with_kubernetes(self) -> dict[str, str]:
        """The TokenReview endpoint accepts only the newest token of `issue_service_account_token`."""
        token = self.issue_service_account_token()

        class TokenReview(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                spec = json.loads(self.rfile.read(int(self.headers["content-length"])))["spec"]
                user = {"username": "system:serviceaccount:storage:minikv", "uid": "1"}
                status = {"authenticated": spec["token"] == token.read_text().strip(), "user": user, "audiences": ["vault"]}
                self.send_response(201)
                self.end_headers()
                self.wfile.write(json.dumps({"status": status}).encode())

            def log_message(self, format: str, *args: object) -> None:
                pass

        api = self.stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), TokenReview))
        threading.Thread(target=api.serve_forever).start()
        self.stack.callback(api.shutdown)
        self.shell(f"""
            vault auth enable -path k8s kubernetes
            vault write auth/k8s/config kubernetes_host=http://127.0.0.1:{api.server_port} kubernetes_ca_cert=@ca.crt disable_local_ca_jwt=true
            vault write auth/k8s/role/minikv bound_service_account_names=minikv bound_service_account_namespaces=storage audience=vault token_policies=minikv
        """)
        return self.address | {"MINIKV_VAULT_KUBERNETES_ROLE": "minikv", "MINIKV_VAULT_AUTH_MOUNT": "k8s", "MINIKV_VAULT_KUBERNETES_TOKEN_FILE": str(token)}

    def issue_service_account_token(self) -> Path:
        account = {"namespace": "storage", "serviceaccount": {"name": "minikv", "uid": "1"}}
        claims = {"aud": ["vault"], "iat": 1, "exp": 2**33, "sub": "system:serviceaccount:storage:minikv", "kubernetes.io": account}
        parts = [b'{"alg":"RS256"}', json.dumps(claims).encode(), os.urandom(256)]
        path = self.home / "service-account-token"
        path.write_bytes(b".".join(base64.urlsafe_b64encode(part).rstrip(b"=") for part in parts) + b"\n")
        return path
