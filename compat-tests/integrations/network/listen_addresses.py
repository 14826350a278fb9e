"""listen_addresses.py BIN: a port without a host accepts IPv4 and, where the system has it, IPv6.

Each case runs in its own network namespace, which has only loopback. Needs unshare, ip and curl.
"""

import ctypes
import errno
import json
import os
import platform
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import Process, responds, until

BINARY = str(Path(sys.argv[1]).resolve())
ROOT = {"PATH": os.environ["PATH"], "MINIO_ROOT_USER": "listen-test", "MINIO_ROOT_PASSWORD": "kzxd-8812-qmwe-7301"}
FLAGS = ["--s3-addr", ":9000", "--http-addr", ":9001", "--rpc-addr", ":9002", "--website-addr", ":9003", "--advertise-addr", "127.0.0.1:9002"]


@contextmanager
def server(*arguments: str, **variables: str) -> Iterator[None]:
    with Process([BINARY, "server", "data", *arguments], Path("log"), ROOT | variables, grace=300) as process:
        process.ready_when(lambda: responds("http://127.0.0.1:9001/readyz"))
        yield


def minikv(*arguments: str) -> str:
    """Reaches the server at the address that it stored in its data directory."""
    return subprocess.check_output([BINARY, *arguments, "--data-dir", "data"], env=ROOT, text=True)


def accepts(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), 30).close()
    except OSError:
        return False
    return True


def check_ports(count: int, has_ipv6: bool = True) -> None:
    for port in range(9000, 9000 + count):
        assert (accepts("127.0.0.1", port), accepts("::1", port)) == (True, has_ipv6), f"port {port}"
    minikv("ls")
    assert "http://127.0.0.1:9000" in minikv("env")


def minio_flags_and_variables_listen_on_both() -> None:
    for running in [
        server("--address", ":9000", "--console-address", ":9001"),
        server(MINIO_ADDRESS=":9000", MINIO_CONSOLE_ADDRESS=":9001"),
        server(MINIO_OPTS="--address :9000", MINIKV_HTTP_ADDR="[::]:9001"),
    ]:
        with running:
            check_ports(2)


def every_port_listens_on_both_despite_bindv6only() -> None:
    Path("/proc/sys/net/ipv6/bindv6only").write_text("1")
    with server(*FLAGS):
        check_ports(4)


def node_listens_on_its_advertised_ipv6_address() -> None:
    subprocess.run(["ip", "address", "add", "fd00::5/128", "dev", "lo"], check=True)
    with server("--advertise-addr", "[fd00::5]:9002"):
        assert accepts("fd00::5", 9002)


def explicit_ipv4_address_stays_ipv4() -> None:
    with server("--s3-addr", "0.0.0.0:9000"):
        check_ports(1, has_ipv6=False)


def server_works_where_ipv6_is_disabled() -> None:
    Path("/proc/sys/net/ipv6/conf/all/disable_ipv6").write_text("1")
    with server(*FLAGS):
        check_ports(4, has_ipv6=False)


def server_works_on_a_kernel_without_ipv6() -> None:
    """A seccomp filter makes socket(AF_INET6) fail in this process and its children, as ipv6.disable=1 does."""
    load, skip_unless, result = 0x20, 0x15, 0x06
    socket_call = {"x86_64": 41, "aarch64": 198}[platform.machine()]
    program = [(load, 0, 0, 0), (skip_unless, 0, 3, socket_call), (load, 0, 0, 16), (skip_unless, 0, 1, socket.AF_INET6)]
    program += [(result, 0, 0, 0x5_0000 | errno.EAFNOSUPPORT), (result, 0, 0, 0x7FFF_0000)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *line) for line in program))
    set_seccomp, filter_mode = 22, 2
    assert ctypes.CDLL(None).prctl(set_seccomp, filter_mode, struct.pack("HP", len(program), ctypes.addressof(code))) == 0
    with server(*FLAGS):
        check_ports(4, has_ipv6=False)
    assert "listening on IPv4 only" in Path("log").read_text()


def ipv4_client_keeps_its_address_in_policies_proxies_and_the_audit_trail() -> None:
    def status(url: str, *options: str) -> int:
        return int(subprocess.check_output(["curl", "-gso", os.devnull, "-w", "%{http_code}", *options, url], env=ROOT))

    condition = {"IpAddress": {"aws:SourceIp": ["127.0.0.2", "::1"]}}
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::open/*", "Condition": condition}
    signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "{MINIO_ROOT_USER}:{MINIO_ROOT_PASSWORD}".format(**ROOT)]
    signed += ["-XPUT", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    with server(*FLAGS[:4], "--trusted-proxies", "127.0.0.3"):
        assert status("http://127.0.0.1:9000/open", *signed) == 200
        assert status("http://127.0.0.1:9000/open?policy=", *signed, "-d", json.dumps({"Version": "2012-10-17", "Statement": statement})) == 204
        assert status("http://[::1]:9000/open/k", "-XPUT", "-dx") == 200
        for source, expected in [("127.0.0.2", 200), ("127.0.0.3", 200), ("127.0.0.4", 403)]:
            assert status("http://127.0.0.1:9000/open/k", "-XPUT", "-dx", "--interface", source, "-H", "X-Forwarded-For: 127.0.0.2") == expected, source
        assert status("http://127.0.0.1:9001/metrics") == 200, "a local client needs no token"
        until("the audit trail has the address", lambda: '"127.0.0.4"' in minikv("audit", "search", "--json"), 60, 1)
        assert "::ffff:" not in minikv("audit", "search", "--json") + Path("log").read_text()


CASES: list[Callable[[], None]] = [
    minio_flags_and_variables_listen_on_both,
    every_port_listens_on_both_despite_bindv6only,
    node_listens_on_its_advertised_ipv6_address,
    explicit_ipv4_address_stays_ipv4,
    server_works_where_ipv6_is_disabled,
    server_works_on_a_kernel_without_ipv6,
    ipv4_client_keeps_its_address_in_policies_proxies_and_the_audit_trail,
]


def run_isolated(case: Callable[[], None]) -> bool:
    done = subprocess.run(["unshare", "-rn", sys.executable, __file__, BINARY, case.__name__], check=False)
    print("FAIL" if done.returncode else "ok", case.__name__, flush=True)
    return done.returncode == 0


def main() -> None:
    if len(sys.argv) == 2:
        sys.exit([run_isolated(case) for case in CASES].count(False))
    assert not subprocess.check_output(["ip", "link", "show", "up"]), "a case must run in a new network namespace"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory() as home:
        os.chdir(home)
        next(case for case in CASES if case.__name__ == sys.argv[2])()


if __name__ == "__main__":
    main()
