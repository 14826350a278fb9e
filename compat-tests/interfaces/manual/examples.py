"""Runs the shell examples of the README and of every page before "Reference" in docs/README.md.

Each block must be run by a scenario below, or be listed with the reason why it is not.
Requires the AWS CLI, boto3, pytest, curl, jq, openssl and slapd.
"""

import argparse
import base64
import json
import re
import ssl
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Literal
from unittest import SkipTest

from harness import until
from interfaces.manual.key_value import key_value_guide, key_value_reference
from interfaces.manual.shell import DOCS, RAN, TIMEOUT, Machine, block, blocks, machines

README = "../README.md"
# These tests run every shell block of their page.
PAGES_RUN_ELSEWHERE = {
    "guides/cli-guide.md": "gateway/tests/everyday_commands.rs",
    "operations/key-management.md": "compat-tests/integrations/kms/run.py",
    "guides/invoices.md": "gateway/tests/metering.rs",
    "operations/snapshots.md": "gateway/tests/bucket_snapshots.rs",
    "guides/websites.md": "gateway/tests/website.rs",
}
# A page, text that identifies one of its blocks, and the reason.
EXCLUDED = [
    (README, "cargo run", "builds the binary under test"),
    (README, "helm install", "needs Docker, systemd and Kubernetes; see compat-tests/deployment"),
    ("guides/notifications.md", "target add hooks", "run by gateway/tests/notify/manual.rs"),
    ("guides/notifications.md", "target add events", "run by gateway/tests/notify/brokers.rs"),
    *(("guides/sso.md", marker, "run by integrations/sso/keycloak_and_samba.py") for marker in ["kcadm.sh", "realms/corp", "samba-tool", "idp add ad"]),
    ("guides/replication.md", "site add", "run by gateway/tests/replication/manual.rs"),
    ("guides/import.md", "xl.meta", "needs MinIO; see other_stores/migration/source_changes.py"),
    ("guides/from-minio.md", "mc mirror", "needs MinIO; see other_stores/migration/from-minio/run.sh"),
    ("guides/from-minio.md", "rclone sync", "needs MinIO; see other_stores/migration/from-minio/run.sh"),
    ("guides/from-minio.md", "--iam --dry-run", "needs MinIO"),
    *(("guides/from-minio.md", marker, "needs MinIO; see other_stores/moving") for marker in ["--address 127.0.0.1:9200", "--address :9000 --console-address 127", "--delete-source --dry-run", "--delete-source --yes"]),
    ("guides/from-minio.md", "iam export", "needs MinIO"),
    ("guides/from-minio.md", "systemctl stop minikv", "needs systemd"),
    ("operations/server.md", "packaging/build.sh", "builds and installs a system package"),
    ("operations/server.md", "alias minikv-as", "needs systemd"),
    ("operations/upgrade.md", "before-upgrade", "needs systemd, and installs a system package"),
    ("operations/server.md", "journalctl", "needs systemd"),
    ("operations/server.md", "docker/files.sh", "needs Docker; see compat-tests/deployment/containers/run.sh"),
    ("operations/server.md", "docker compose", "needs Docker; see compat-tests/deployment/containers/run.sh"),
    ("operations/kubernetes.md", "helm install", "needs Kubernetes and a registry"),
    *(
        ("operations/kubernetes.md", marker, "run by deployment/helm/scaling.py")
        for marker in ["OnDelete", "replicas=5", "replicas=3", "delete pvc", "--cascade=orphan"]
    ),
    ("guides/from-minio.md", "docker build", "needs Docker and a registry"),
    ("operations/drives.md", "http://host", "needs four host names, and listens on all interfaces"),
]
SECRET = "k7Qw2-secret-for-one-run"
CERTIFICATE = (
    "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.crt -subj /CN=test"
    " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
)
SETTLED = "minikv cluster status --json | jq -e 'all(.groups[]; .settled and (.members | length) == 3)'"


def expect(text: str, output: str) -> None:
    assert text in output, f"{text!r} is missing from:\n{output}"


def serve(machine: Machine, documents: dict[str, object], tls: bool) -> list[str]:
    """Serves JSON documents on the machine's port 9005. Returns the paths that receive a POST."""
    posted: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = json.dumps(documents.get(self.path)).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.do_GET()
            posted.append(self.path)

        def log_message(self, format: str, *args: object) -> None:
            pass

    server = machine.stack.enter_context(HTTPServer(("127.0.0.1", machine.port(5)), Handler))
    if tls:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(machine.home / "ca.crt", machine.home / "key.pem")
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever).start()
    machine.stack.callback(server.shutdown)
    return posted


def readme(node: Machine, old_store: Machine, with_drives: Machine, *_: Machine) -> None:
    node.start()
    expect("README.md", node.follow(README, "export PATH"))
    expect("secret key", node.follow(README, "user create app"))
    expect("1 written", node.follow(README, "minikv backup"))
    node.run("minikv get demo/README.md | cmp - README.md")

    old_store.variables |= {"MINIKV_ROOT_ACCESS_KEY": "operator", "MINIKV_ROOT_SECRET_KEY": SECRET}
    old_store.start()
    old_store.run("minikv bucket create photos && minikv put photos/a README.md")
    node.values = {"http://minio:9000": "http://10.0.0.2:9000", "=KEY": "=operator", "=SECRET": f"={SECRET}"}
    node.follow(README, "minikv import")
    expect("hello", node.run("minikv get photos/a"))

    expect("revision", node.follow(README, "curl -u"))
    access, secret = re.findall(r"(?:access|secret) key +(\S+)", node.follow(README, "tenant create"))
    node.run(f"export AWS_ACCESS_KEY_ID={access} AWS_SECRET_ACCESS_KEY={secret}; minikv bucket create images && minikv user create bob")
    expect("bob", node.run("minikv user ls --tenant acme"))
    with_drives.follow(README, "minikv server")


def first_steps_and_troubleshooting(node: Machine, *_: Machine) -> None:
    expect("\nhello\n", node.follow("guides/first-steps.md"))
    node.follow("operations/troubleshooting.md")


def access_control(node: Machine, *_: Machine) -> None:
    node.start()
    node.write("public.json", block("guides/access.md", '"Action": "s3:GetObject"', "json"))
    node.write("home.json", block("guides/access.md", "home/", "json"))
    node.values = {"curl ": "curl --fail "}
    expect("SessionToken", node.follow("guides/access.md"))
    expect("hello", node.run("curl localhost:9000/photos/a.jpg"))


def hosting(node: Machine, *_: Machine) -> None:
    page = "guides/hosting.md"
    node.start()
    access, secret = re.findall(r"(?:access|secret) key +(\S+)", node.follow(page, "tenant create"))
    node.values = {"KEY_ID=...": f"KEY_ID={access}", "ACCESS_KEY=...": f"ACCESS_KEY={secret}"}
    as_root = node.variables
    node.follow(page, "bucket create")
    as_alice, node.variables = node.variables, as_root
    expect("acme", node.follow(page, "usage --month"))
    expect("resumed tenant acme", node.follow(page, "tenant resume"))
    expect(block(page, "not exported", "text"), node.follow(page, "tenant export"))
    expect("hello", node.run("cat acme-export/reports/january.txt"))

    node.variables = as_alice
    expect("hello", node.run("minikv get reports/january.txt"))
    expect("is suspended", node.attempt("minikv put reports/february.txt README.md").stderr)
    node.variables = as_root
    expect(block(page, "deleted tenant", "text"), node.follow(page, "--purge"))
    assert "acme" not in node.run("minikv tenant ls")


def declared_state_and_rewind(node: Machine, *_: Machine) -> None:
    node.start()
    node.write("state.toml", block("guides/apply.md", "[[buckets]]", "toml"))
    node.follow("guides/apply.md")
    node.run("minikv put photos/a README.md --access-key APPKEY --secret-key $APP_SECRET_KEY")
    expect("1 restored, 1 deleted", node.follow("operations/rewind.md"))
    expect("good", node.run("minikv get reports/2026/a.txt"))


def temporary_server(node: Machine, tests: Machine, *_: Machine) -> None:
    page = "guides/testing.md"
    node.values = {"uploads &": "uploads"}
    node.variables |= {"MINIKV_ENDPOINT": node.address(0), "MINIKV_HTTP_ENDPOINT": node.address(1)}
    expect("stored uploads/hello", node.follow(page, wait=False))
    tests.write("test_uploads.py", block(page, "pytest.fixture", "python"))
    expect("1 passed", tests.run("python -m pytest test_uploads.py"))
    for machine in [node, tests]:
        machine.run("test ! -e minikv-data")


def openid_connect(node: Machine, pod: Machine, *_: Machine) -> None:
    def encode(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    node.run(CERTIFICATE)
    issuer = f"https://{node.address(5)}"
    modulus = bytes.fromhex(node.run("openssl rsa -in key.pem -noout -modulus").removeprefix("Modulus="))
    discovery = {"issuer": issuer, "jwks_uri": f"{issuer}/keys", "authorization_endpoint": f"{issuer}/auth", "token_endpoint": f"{issuer}/token"}
    keys = {"keys": [{"kty": "RSA", "kid": "1", "n": encode(modulus), "e": "AQAB"}]}
    serve(node, {"/.well-known/openid-configuration": discovery, "/keys": keys}, tls=True)
    node.start("SSL_CERT_FILE=ca.crt minikv server")
    node.write("secret.txt", SECRET)
    node.values = {"https://id.example.org": issuer, "https://kubernetes.default.svc.cluster.local": issuer}
    node.follow("guides/sso.md", "corp:engineers", "idp add pods")

    claims = {"iss": issuer, "aud": "minikv", "sub": "system:serviceaccount:prod:app", "exp": int(time.time()) + 3600}
    token = ".".join(encode(json.dumps(part).encode()) for part in [{"alg": "RS256", "kid": "1"}, claims])
    node.run(f"printf %s {token} | openssl dgst -sha256 -sign key.pem -out signature")
    pod.write("token", f"{token}.{encode((node.home / 'signature').read_bytes())}")
    pod.values = {"https://storage.example.org": "http://10.0.0.1", "/var/run/secrets/tokens/minikv": "token"}
    pod.follow("guides/sso.md", "AWS_ROLE_ARN")
    pod.run("aws s3 cp README.md s3://demo/")


def ldap(node: Machine, *_: Machine) -> None:
    if not Path("/usr/sbin/slapd").exists():
        RAN.update(("guides/sso.md", block("guides/sso.md", marker)) for marker in ["idp add dir", "session ls"])
        raise SkipTest("slapd is not installed")
    base = "dc=example,dc=org"
    person = f"objectClass: person\nsn: test\nuserPassword: {SECRET}"
    entries = [
        f"{base}\nobjectClass: organization\nobjectClass: dcObject\no: example",
        f"cn=minikv,{base}\n{person}",
        *(f"ou={unit},{base}\nobjectClass: organizationalUnit" for unit in ["people", "groups"]),
        *(f"uid={user},ou=people,{base}\nobjectClass: uidObject\n{person}\ncn: {user}" for user in ["alice", "bob"]),
        f"cn=staff,ou=groups,{base}\nobjectClass: groupOfNames\nmember: uid=alice,ou=people,{base}",
    ]
    node.write("entries", "".join(f"dn: {entry}\n\n" for entry in entries))
    node.write(
        "slapd.conf",
        "include /etc/ldap/schema/core.schema\nmodulepath /usr/lib/ldap\nmoduleload back_mdb\n"
        f"TLSCertificateFile ca.crt\nTLSCertificateKeyFile key.pem\ndatabase mdb\nsuffix {base}\ndirectory .\n",
    )
    node.write("password.txt", SECRET)
    node.run(f"{CERTIFICATE} && /usr/sbin/slapadd -f slapd.conf -l entries")
    node.start("/usr/sbin/slapd -d none -f slapd.conf -h ldaps://localhost:9005", wait=False)
    node.wait_for("grep -q 'slapd starting' server.log")
    node.start("SSL_CERT_FILE=ca.crt minikv server")
    node.values = {"ldap.example.org": node.address(5), "minikv login": "<password.txt minikv login"}
    as_root = node.variables
    node.follow("guides/sso.md", "idp add dir")
    expect("alice", node.run("minikv whoami"))
    node.variables = as_root
    expect("alice", node.follow("guides/sso.md", "session ls"))


def imports_and_backups(node: Machine, other: Machine, *_: Machine) -> None:
    other.values = {"...": SECRET}
    other.follow("guides/from-minio.md", "MINIO_ROOT_USER=operator")
    other.run("minikv bucket create vault --data-dir /data && minikv put vault/a README.md --data-dir /data")
    node.values = dict.fromkeys(["https://minio.example.org:9000", "http://minio:9000", "https://s3.eu-central-1.amazonaws.com"], "http://10.0.0.2:9000")
    node.values |= {"ACCESS_KEY=...": "ACCESS_KEY=operator", "=KEY": "=operator", "=...": f"={SECRET}", "=SECRET": f"={SECRET}"}
    node.start()
    node.follow("guides/import.md", "--dry-run")
    node.follow("guides/from-minio.md", "MINIKV_FROM_ACCESS_KEY=KEY")
    node.follow("operations/backup.md", "--verify", ">backup.password", "s3://vault")
    expect("changed the password", node.follow("operations/backup.md", "--new-password-file"))
    node.run("minikv delete vault/a")
    node.values["photos/a.txt"] = "vault/a"
    expect("1 written", node.follow("operations/backup.md", "./recovered"))
    node.follow("operations/backup.md", "--s3-addr")
    node.wait_for("curl -sf localhost:9004/readyz")
    node.follow("operations/backup.md", "minikv cp")
    expect("hello", node.run("minikv get vault/a"))
    node.stop()
    node.follow("operations/backup.md", "/srv/minikv")
    expect("hello", node.run("minikv get vault/a --data-dir /srv/minikv"))


def standby_takes_over(primary: Machine, standby: Machine, *_: Machine) -> None:
    primary.follow("operations/standby.md", "--tls auto")
    primary.run(f"minikv put demo/a README.md && cp minikv-data/tls/ca.pem {standby.home}")
    access, secret = re.findall(r"key +(\S+)", primary.run("minikv credentials show"))
    standby.values = {"ACCESS_KEY=...": f"ACCESS_KEY={access}", "SECRET_KEY=...": f"SECRET_KEY={secret}"}
    standby.follow("operations/standby.md", "--follow")
    primary.wait_for("minikv status | grep 'west is .* behind'")
    expect("ago", standby.follow("operations/standby.md", "minikv status"))
    standby.stop()
    primary.run("echo late | minikv put demo/report")
    primary.stop()
    standby.run("unset MINIKV_ROOT_ACCESS_KEY MINIKV_ROOT_SECRET_KEY")
    expect("no damage", standby.follow("operations/standby.md", "./rehearsal"))
    expect("hello", standby.run("cat rehearsal/a"))
    standby.values = {"2027-01-02T15:57:04.621Z": re.findall(r"copy +(\S+)", standby.follow("operations/standby.md", "minikv status"))[0]}
    standby.follow("operations/standby.md", "--promote")
    standby.run(f"mkdir -p /mnt && cp -a {primary.home}/minikv-data /mnt/old-primary")
    assert re.findall(r"^\./late/.*", standby.follow("operations/standby.md", "-newermt"), re.MULTILINE) == ["./late/report"]
    standby.follow("operations/standby.md", "--no-overwrite")
    expect("late", standby.run("minikv get demo/report --data-dir /srv/minikv"))
    expect("hello", standby.run(f"AWS_ACCESS_KEY_ID={access} AWS_SECRET_ACCESS_KEY={secret} aws s3 cp s3://demo/a -"))


def service_maintenance(node: Machine, *_: Machine) -> None:
    node.run(f"{CERTIFICATE} && mkdir -p /etc/minikv && cp key.pem /etc/minikv && cp ca.crt /etc/minikv/cert.pem")
    node.values = {"minikv-as": "minikv", '"..."': f'"{SECRET}"', "mnt/old-disk": "var/lib/minikv"}
    node.write("minikv.toml", node.localize("".join(blocks("operations/server.md", "toml"))))
    node.variables |= {"MINIKV_DATA_DIR": f"{node.home}/var/lib/minikv", "SSL_CERT_FILE": "ca.crt"}
    node.start("minikv server --config minikv.toml")
    node.run("minikv bucket create photos && minikv put photos/a README.md")
    node.follow("operations/server.md", "minikv status", "key rotate", "minikv verify", "./photos\n")
    expect("cluster version is now", node.follow("operations/upgrade.md", "cluster upgrade"))
    node.stop()
    node.run("cmp README.md photos/a && rm -r photos")
    node.follow("operations/server.md", "--stopped")
    node.run("cmp README.md photos/a")
    node.follow("operations/damage.md", "--accept-loss")


def traces(node: Machine, *_: Machine) -> None:
    posted = serve(node, {}, tls=False)
    node.values = {"127.0.0.1:4318": node.address(5)}
    node.variables["OTEL_BSP_SCHEDULE_DELAY"] = "100"
    node.follow("operations/traces.md", "--otlp-endpoint")
    request = re.findall(r"<RequestId>(\w+)", node.run("curl -s localhost:9000/demo/a"))[0]
    node.wait_for(f"minikv explain {request} | grep AccessDenied")
    until("a trace arrives", lambda: "/v1/traces" in posted, TIMEOUT)


def six_drives_with_tls_are_repaired_and_restored(node: Machine, *_: Machine) -> None:
    expect("4+2", node.follow("operations/production.md"))
    node.run("mv /mnt/d3 dead && mkdir /mnt/d3 && minikv drive ls")
    node.follow("operations/drives.md", "drive replace")
    node.wait_for("minikv erasure status --json | jq -e '.degraded_bytes == 0 and (.drives | map(select(.fragments > 0).id)) == [1, 2, 4, 5, 6, 7]'")
    node.follow("operations/drives.md", "drive add")
    node.stop()
    node.run("rm -r /mnt/d{1..7} && mkdir /mnt/d{1..6}")
    node.values = {"minikv server": "minikv server --tls auto"}
    node.follow("operations/backup.md", "/mnt/d{1...6}")
    node.run('eval "$(minikv env)" && aws s3 cp s3://demo/sample - | cmp - sample')


def drive_layouts(separate: Machine, mirrored: Machine, *_: Machine) -> None:
    separate.follow("operations/drives.md", "server --data-dir /ssd")
    separate.run("export MINIKV_DATA_DIR='/ssd/minikv'")
    separate.follow("operations/drives.md", "snapshot set")
    separate.run("minikv drive snapshot set --interval 1s && minikv put demo/a README.md")
    separate.wait_for("minikv erasure status --json | jq -e '.snapshots | .copies == 1 and .lag_seconds == 0'")
    separate.stop()
    separate.run("rm -r /ssd/minikv")
    separate.follow("operations/drives.md", "snapshot restore", "server --data-dir /ssd")
    expect("hello", separate.run("minikv get demo/a"))
    mirrored.follow("operations/drives.md", "server '/mnt")


def readme_cluster(node: Machine, *_: Machine) -> None:
    expect("demo", node.follow(README, "dev-cluster"))


def cluster_on_one_machine(node: Machine, *_: Machine) -> None:
    node.follow("operations/cluster.md", "dev-cluster", "kill -9")


def cluster_is_joined_and_recovered(first: Machine, second: Machine, third: Machine, gateway: Machine, *_: Machine) -> None:
    token = re.findall(r"--join (\S+)@", first.follow("operations/cluster.md", "--advertise-addr 10.0.0.1"))[0]
    first.run("minikv put demo/a README.md")
    for node in [second, third]:
        node.values = {"TOKEN": token}
        node.follow("operations/cluster.md", "TOKEN@10.0.0.1:9002\n")
    first.wait_for(SETTLED)
    gateway.values = {"TOKEN": re.findall(r"--join (\S+)@", first.follow("operations/cluster.md", "token --role gateway"))[0]}
    gateway.follow("operations/cluster.md", "server --role gateway")
    first.follow("operations/cluster.md", "maintenance")
    for node in [gateway, second, third]:
        node.stop()
    first.follow("operations/cluster.md", "cluster recover")
    first.wait_for("minikv get demo/a | cmp - README.md")


def cluster_forms_without_a_token(*nodes: Machine) -> None:
    for node in nodes[:3]:
        node.values = {"...": SECRET, "10.0.0.2:9002": node.address(2)}
        node.follow("operations/cluster.md", "--initial-nodes", wait=False)
    nodes[0].wait_for("curl -sf localhost:9001/readyz")
    nodes[0].wait_for(SETTLED)


def every_block_is_run_or_excluded(*_: Machine) -> None:
    summary, _reference = (DOCS / "README.md").read_text(encoding="utf-8").split("## Reference")
    pages = set(re.findall(r"\]\((.*?)\)", summary)) - PAGES_RUN_ELSEWHERE.keys()
    excluded = {(page, block(page, marker)) for page, marker, _reason in EXCLUDED}
    missed = {(page, text) for page in pages for text in blocks(page)} - RAN - excluded
    assert not missed, "add these blocks to a scenario or to EXCLUDED:\n" + "\n".join(f"{page}: {text.splitlines()[0]}" for page, text in sorted(missed))


SCENARIOS: list[Callable[..., None]] = [
    readme,
    first_steps_and_troubleshooting,
    access_control,
    hosting,
    key_value_guide,
    key_value_reference,
    declared_state_and_rewind,
    temporary_server,
    openid_connect,
    ldap,
    imports_and_backups,
    standby_takes_over,
    service_maintenance,
    traces,
    six_drives_with_tls_are_repaired_and_restored,
    drive_layouts,
    readme_cluster,
    cluster_on_one_machine,
    cluster_is_joined_and_recovered,
    cluster_forms_without_a_token,
]


def run(binary: Path, scenario: Callable[..., None]) -> Literal["passed", "failed", "skipped"]:
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="minikv-manual.") as sandbox, ExitStack() as stack:
        try:
            scenario(*machines(stack, Path(sandbox), binary))
        except SkipTest as reason:
            print(f"skipped: {scenario.__name__}: {reason}")
            return "skipped"
        except Exception:  # noqa: BLE001 - the other scenarios still run
            print(f"FAILED {scenario.__name__}\n{traceback.format_exc()}")
            for log in sorted(Path(sandbox).glob("*/server.log")):
                print(f"--- machine {log.parent.name}", *log.read_text().splitlines()[-10:], sep="\n")
            return "failed"
    print(f"ok {scenario.__name__} ({time.monotonic() - began:.0f} s)", flush=True)
    return "passed"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--only", metavar="WORD", default="", help="run only the scenarios whose name contains WORD")
    options = parser.parse_args()
    attempt = partial(run, options.binary.resolve(strict=True))
    with ThreadPoolExecutor(3) as pool:
        results = list(pool.map(attempt, (scenario for scenario in SCENARIOS if options.only in scenario.__name__)))
    if not options.only:
        results.append(attempt(every_block_is_run_or_excluded))
    passed, failed = results.count("passed"), results.count("failed")
    print(f"{passed} passed, {failed} failed")
    sys.exit(1 if failed or not passed else 0)


if __name__ == "__main__":
    main()
