"""Certificates that expire, and the addresses that `--tls auto` certifies."""

import socket
import ssl
import subprocess
import time
from pathlib import Path

from .cases import case
from .disk import execute
from .lab import Lab, Unsupported
from .node import DAY, YEAR
from .test_summary import scrape


def verifies(ca: Path, host: str, port: int, at: float | None = None) -> bool:
    """Whether OpenSSL accepts the server's certificate for this address, now or at another time."""
    if at is not None:
        line = ["openssl", "s_client", "-connect", f"{host}:{port}", "-CAfile", str(ca), "-attime", str(int(at)), "-verify_return_error"]
        return subprocess.run(line, stdin=subprocess.DEVNULL, capture_output=True, check=False, timeout=30).returncode == 0
    try:
        with socket.create_connection((host, port), 5) as stream, ssl.create_default_context(cafile=ca).wrap_socket(stream, server_hostname=host):
            return True
    except OSError:
        return False


@case(quick=False)
def automatic_certificate_covers_every_interface(lab: Lab) -> None:
    if [name for _, name in socket.if_nameindex()] != ["lo"] or not Path("/proc/net/if_inet6").exists():
        raise Unsupported("needs IPv6 and an empty network namespace")
    execute("ip", "link", "add", "lan0", "type", "veth", "peer", "name", "lan1")
    for link in "lan0", "lan1":
        execute("ip", "link", "set", link, "up")
    execute("ip", "addr", "add", "10.7.0.2/24", "dev", "lan0")
    execute("ip", "route", "add", "default", "dev", "lan0")
    node = lab.node()
    port, ca = int(node.http.rpartition(":")[2]), node.root / "tls/ca.pem"
    node.http, node.options = f"[::]:{port}", ["--data-dir", str(node.root), "--tls", "auto"]
    node.launch()
    lab.within(20, "the default route's address is certified", lambda: verifies(ca, "10.7.0.2", port))
    first_ca = ca.read_bytes()

    def all_verify() -> bool:
        return all(verifies(ca, host, port) for host in ("10.7.0.2", "10.8.0.2", "fd00:8::2"))

    execute("ip", "addr", "add", "10.8.0.2/24", "dev", "lan1")
    execute("ip", "addr", "add", "fd00:8::2/64", "dev", "lan1", "nodad")
    lab.within(20, "new addresses are certified", all_verify)
    node.stop()
    node.launch()
    lab.within(20, "the server listens", lambda: verifies(ca, "127.0.0.1", port))
    assert all_verify() and ca.read_bytes() == first_ca


@case(quick=False)
def certificate_of_another_node_is_reported(lab: Lab) -> None:
    first, second = lab.member(), lab.member()
    first.start()
    cert, key = lab.home / "cert.pem", lab.home / "key.pem"
    execute("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "5", "-subj", "/CN=second", "-keyout", key, "-out", cert)
    second.launch(first.invitation(), "--tls-cert", str(cert), "--tls-key", str(key))
    words = "the TLS certificate of node 2 expires on"
    lab.within(20, "the first node reports it", lambda: words in first.run("status").stdout)
    assert words in first.run("doctor", "--endpoint", f"http://{first.s3}").stdout
    metrics = scrape(first)
    assert metrics["store_healthy"] == 0
    for name, days in ("certificate", 5), ("node_certificate", 90):
        assert abs(metrics[f"store_{name}_expiry_timestamp_seconds"] - time.time() - days * DAY) < DAY, metrics


@case(quick=False)
def renewed_ca_keeps_its_clients_and_warns_of_their_old_copies(lab: Lab) -> None:
    lab.use_fake_clocks()
    node = lab.node()
    port, ca, old_ca = int(node.http.rpartition(":")[2]), node.root / "tls/ca.pem", lab.home / "old-ca.pem"
    node.options = ["--data-dir", str(node.root), "--tls", "auto"]

    def status() -> str:
        line = [lab.binary, "status", "--data-dir", str(node.root)]
        return subprocess.run(line, env=node.environment, capture_output=True, text=True, check=False, timeout=60).stdout

    node.launch()
    lab.within(20, "the store is healthy", lambda: "and healthy" in status())
    old_ca.write_bytes(ca.read_bytes())
    node.stop()
    node.set_clock(10 * YEAR - 30 * DAY)
    node.launch()
    lab.within(20, "status warns", lambda: "the previous CA certificate of this server expires on" in status())
    now = time.time() + node.clock_offset
    assert verifies(old_ca, "127.0.0.1", port, now) and verifies(ca, "127.0.0.1", port, now)
    assert not verifies(old_ca, "127.0.0.1", port, now + 60 * DAY) and verifies(ca, "127.0.0.1", port, now + 60 * DAY)
