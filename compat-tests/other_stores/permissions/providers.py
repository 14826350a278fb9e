"""The identity providers that both servers use: OpenLDAP, and a minimal OpenID Connect issuer."""

import base64
import hashlib
import json
import subprocess
import threading
import time
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from Crypto.Hash import SHA256
from Crypto.PublicKey import RSA
from Crypto.Signature import pkcs1_15

from harness import Process, is_listening

PASSWORD = "password-4711"
# In MinIO's spelling. The directory returns the second one differently.
LDAP_USERS = {"ann": "cn=Ann Lee,dc=corp", "bob": r"cn=M\c3\bcller\, Bob,dc=corp", "cat": "cn=cat,dc=corp"}
LDAP_GROUPS = {"cn=Staff,dc=corp": ["ann", "bob"], r"cn=Temps\, Berlin,dc=corp": ["bob"]}
OPENID_USERS: dict[str, dict[str, Any]] = {
    "id-1": {"preferred_username": "ann", "groups": ["staff", "temps"], "email": "ann@example.org"},
    "id-2": {"username": "bob", "groups": "temps", "email": ""},
    "id-3": {},
}
ISSUER_CLIENT = "store"


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def start_directory(stack: ExitStack, home: Path, port: int) -> dict[str, str]:
    """Returns the variables that connect a server to it."""
    admin, url = "cn=admin,dc=corp", f"ldap://127.0.0.1:{port}"
    settings = [f"include /etc/ldap/schema/{name}.schema" for name in ("core", "cosine", "inetorgperson")]
    settings += ["modulepath /usr/lib/ldap", "moduleload back_mdb", "database mdb", "suffix dc=corp", f"rootdn {admin}", f"rootpw {PASSWORD}", "directory ."]
    (home / "slapd.conf").write_text("\n".join(settings) + "\n")
    slapd = stack.enter_context(Process(["/usr/sbin/slapd", "-d", "0", "-f", "slapd.conf", "-h", url], home / "slapd.log", {}, home))
    slapd.ready_when(lambda: is_listening(port))
    entries = ["dn: dc=corp\nobjectClass: domain"]
    entries += [f"dn: {dn}\nobjectClass: inetOrgPerson\nsn: x\nuid: {name}\nuserPassword: {PASSWORD}" for name, dn in LDAP_USERS.items()]
    entries += [f"dn: {dn}\nobjectClass: groupOfNames" + "".join(f"\nmember: {LDAP_USERS[name]}" for name in names) for dn, names in LDAP_GROUPS.items()]
    subprocess.run(["ldapadd", "-x", "-H", url, "-D", admin, "-w", PASSWORD], input="\n\n".join(entries).encode(), stdout=subprocess.DEVNULL, check=True)
    variables = {
        "SERVER_ADDR": f"127.0.0.1:{port}",
        "SERVER_INSECURE": "on",
        "LOOKUP_BIND_DN": admin,
        "LOOKUP_BIND_PASSWORD": PASSWORD,
        "USER_DN_SEARCH_BASE_DN": "dc=corp",
        "USER_DN_SEARCH_FILTER": "(uid=%s)",
        "GROUP_SEARCH_BASE_DN": "dc=corp",
        "GROUP_SEARCH_FILTER": "(member=%d)",
    }
    return {f"MINIO_IDENTITY_LDAP_{name}": value for name, value in variables.items()}


class Issuer:
    def __init__(self, stack: ExitStack, port: int) -> None:
        self.url, self.key = f"http://127.0.0.1:{port}", RSA.generate(2048)
        public = {"kty": "RSA", "kid": "one", "alg": "RS256", "e": "AQAB", "n": encoded(self.key.n.to_bytes(256, "big"))}
        # One document serves as both the discovery document and the key set.
        urls = dict.fromkeys(["issuer", "jwks_uri", "authorization_endpoint", "token_endpoint"], self.url)
        page = json.dumps({**urls, "keys": [public]}).encode()

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.send_response_only(200)
                self.send_header("content-length", str(len(page)))
                self.end_headers()
                self.wfile.write(page)

        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", port), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)
        self.variables = {"MINIO_IDENTITY_OPENID_CONFIG_URL": f"{self.url}/.well-known/openid-configuration", "MINIO_IDENTITY_OPENID_CLIENT_ID": ISSUER_CLIENT}

    def token(self, subject: str, policy: object) -> str:
        claims = {"iss": self.url, "aud": ISSUER_CLIENT, "sub": subject, "exp": int(time.time()) + 7200, "policy": policy, **OPENID_USERS[subject]}
        text = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "one"}, claims))
        return f"{text}.{encoded(pkcs1_15.new(self.key).sign(SHA256.new(text.encode())))}"

    def name_in_minio(self, subject: str) -> str:
        return encoded(hashlib.sha256(f"openid:{subject}:{self.url}".encode()).digest())
