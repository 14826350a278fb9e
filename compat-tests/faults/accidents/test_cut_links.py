"""One cut link, one wrong clock, or an absent node without replicas does not fail requests."""

import os
import shutil
import socket
import ssl
import time
from email.utils import parsedate_to_datetime

from .cases import case
from .client import send
from .disk import KIB, execute
from .lab import Lab, Unsupported
from .node import DAY, HOUR, YEAR, Node
from .objects import Objects, create_bucket

# Marks a gateway's sockets for the firewall.
GATEWAY_GROUP = "4242"


def start_gateway(lab: Lab, node: Node, *wrapper: str) -> Node:
    gateway = lab.node()
    gateway.launch(node.invitation("--role", "gateway"), "--role", "gateway", wrapper=wrapper)
    gateway.wait_until_ready()
    return gateway


@case(quick=False, rejected={"verdict": "reject", "cut": 0}, from_the_start={"starts_later": True})
def gateway_keeps_serving_through_a_relay(lab: Lab, cut: int = 1, verdict: str = "drop", starts_later: bool = False) -> None:
    if not shutil.which("nft") or os.readlink("/proc/self/ns/net") == os.readlink(f"/proc/{os.getppid()}/ns/net"):
        raise Unsupported("needs nft and a network namespace of its own")
    nodes, objects = lab.cluster(3), Objects()
    marked = "setpriv", "--regid", GATEWAY_GROUP, "--clear-groups"
    gateway = None if starts_later else start_gateway(lab, nodes[0], *marked)

    def leads() -> bool:
        nodes[0].run("rebalance", "--yes")
        return any(group["leader"] == cut + 1 for group in nodes[0].report("cluster")["groups"][1:])

    lab.within(60, "the node leads a data group", leads)
    rule = f"meta skgid {GATEWAY_GROUP} tcp dport {nodes[cut].rpc.rpartition(':')[2]} {verdict}"
    execute("nft", f"table inet cut {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}")
    gateway = gateway or start_gateway(lab, nodes[0], *marked)
    time.sleep(25)
    objects.write(gateway, 40, retry_seconds=0)
    for size in 30 * KIB, 300 * KIB:
        objects.write(gateway, 12, size, retry_seconds=0)
    objects.check(gateway)
    assert gateway.request("GET", "/data?list-type=2").body.count(b"<Key>") == len(objects.contents)


@case(quick=False, crash={"crash": True})
def first_of_two_nodes_restarts_alone(lab: Lab, crash: bool = False) -> None:
    first, second = lab.cluster(1)[0], lab.member()
    create_bucket(first, "locked", retention_days=1)
    second.start(first.invitation())
    time.sleep(5)
    second.end(crash)
    first.end(crash)
    first.start()
    Objects().write(first, 4, bucket="locked", retry_seconds=10)
    replacement = lab.member()
    replacement.launch(first.invitation(), "--replace", "2")
    assert replacement.becomes_ready(30 * lab.patience), replacement.log.read_text()[-500:]


@case(quick=False)
def write_that_needs_trusted_time_says_so(lab: Lab) -> None:
    lab.use_fake_clocks()
    nodes = lab.cluster(3)
    create_bucket(nodes[0], "locked", retention_days=1)
    for number, node in enumerate(nodes):
        node.kill()
        node.set_clock(number * HOUR)
    for node in nodes:
        node.launch()
    nodes[0].wait_until_ready()
    time.sleep(10)
    for node in nodes * 2:
        assert b"time is untrusted" in (response := node.request("PUT", "/locked/key", b"x")).body, str(response)


@case(gateway={"gateway": True, "offset": -400 * DAY})
def server_with_a_wrong_clock_uses_the_clusters_time_on_all_ports(lab: Lab, offset: int = HOUR, gateway: bool = False) -> None:
    lab.use_fake_clocks()
    nodes = lab.cluster(3)
    server = start_gateway(lab, nodes[0]) if gateway else nodes[1]
    server.require("PUT", "/data/key", b"x")
    server.set_clock(offset)
    time.sleep(10)
    for address, service, url in (server.s3, "s3", "/data/key"), (server.http, "minikv", "/kv/v1/data/key"), (server.http, "minikv", "/admin/v1/status"):
        response = send(address, service, "GET", url, b"", {}, time.time(), 60)
        assert response.ok, f"{url}: {response}"
        assert abs(parsedate_to_datetime(response.headers["date"]).timestamp() - time.time()) < 60
    # A command on that machine signs with the wrong clock.
    assert "differs" in server.report("clock")["problem"]


@case(quick=False, ahead={"offset": 10 * YEAR})
def node_with_a_wrong_clock_serves_gateways_and_tls(lab: Lab, offset: int = -400 * DAY) -> None:
    lab.use_fake_clocks()
    wrong, right, stopped = lab.cluster(3)
    gateway = start_gateway(lab, right)
    wrong.stop()
    wrong.set_clock(offset)
    wrong.launch("--tls", "auto")
    time.sleep(15 * lab.patience)
    stopped.stop()
    Objects().write(gateway, 8, 200 * KIB, retry_seconds=20)
    host, _, port = wrong.s3.rpartition(":")
    context = ssl.create_default_context(cafile=wrong.root / "data/tls/ca.pem")
    with socket.create_connection((host, int(port)), 30) as connection:
        context.wrap_socket(connection, server_hostname="localhost").close()
