"""Too many clients at once. They may be slowed down or told to slow down, but nothing fails."""

import os
import random
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from .cases import case
from .client import Response
from .disk import MIB
from .lab import Lab
from .node import Node
from .objects import in_parallel
from .tenants import add_gateway, add_keys, add_quiet_tenant, as_quiet, assert_only_slow_down, memory_mib, stalled_downloads, terms


def cluster_with_gateway(lab: Lab, drives: int = 0) -> tuple[list[Node], Node]:
    nodes = lab.cluster(3, drives)
    return nodes, add_gateway(lab, nodes[0])


@contextmanager
def cpu_load_without_election(busy_per_core: int, node: Node) -> Iterator[None]:
    """Runs this many busy processes per core and, if there are any, checks that no leader changes."""
    if not busy_per_core:
        yield
        return
    # Otherwise the cluster would spread its leaders during the test.
    node.insist("rebalance", "--yes")
    before = terms(node)
    with ExitStack() as stack:
        for _ in range(busy_per_core * min(len(os.sched_getaffinity(0)), 8)):
            process = stack.enter_context(subprocess.Popen(["sh", "-c", "while kill -0 $PPID; do :; done"]))
            stack.callback(process.kill)
        yield
    assert (after := terms(node)) == before, f"the terms changed from {before} to {after}"


@case(one_key={"query": "list-type=2&max-keys=1"}, versions={"query": "versions&delimiter=/"})
def gateway_listing_fetches_little(lab: Lab, query: str = "list-type=2&delimiter=/") -> None:
    nodes, gateway = cluster_with_gateway(lab)
    add_keys(nodes[0], range(100_000), 5)

    def received() -> int:
        assert gateway.process
        lines = subprocess.check_output(["ss", "-tinpO", " or ".join(f"dst {node.rpc}" for node in nodes)], text=True)
        return sum(map(int, re.findall(rf"pid={gateway.process.pid},.*bytes_received:(\d+)", lines)))

    before, response = received(), gateway.require("GET", f"/data?{query}")
    assert before and b"f000/" in response.body
    assert (moved := received() - before) < 500_000, f"the gateway fetched {moved} bytes for a response of {len(response.body)}"


@case(folders={"query": "list-type=2&delimiter=/"}, full_pages={"query": "list-type=2", "clients": 600}, busy_cpus={"busy_per_core": 8})
def listings_spare_other_tenants(lab: Lab, query: str = "list-type=2&max-keys=100", clients: int = 200, busy_per_core: int = 0) -> None:
    nodes, gateway = cluster_with_gateway(lab)
    add_quiet_tenant(nodes[0])
    add_keys(nodes[0], range(30_000), 5)
    before = [memory_mib(node) for node in nodes]
    listings: list[Response] = []
    puts: list[Response] = []

    def client(number: int) -> None:
        while time.monotonic() < end:
            if number < 4:
                puts.append(as_quiet(gateway, "PUT", f"/quiet/{number}", b"x"))
                time.sleep(0.1)
            else:
                response = gateway.request("GET", f"/data?{query}")
                listings.append(Response(response.status, response.body[:500], {}))

    with cpu_load_without_election(busy_per_core, nodes[0]):
        end = time.monotonic() + 12
        in_parallel(client, range(clients + 4), clients + 4)
    assert_only_slow_down(listings)
    assert puts and all(put.ok for put in puts), [str(put) for put in puts if not put.ok][:3]
    assert (grown := max(memory_mib(node) - was for node, was in zip(nodes, before, strict=True))) < 200, f"a node grew by {grown} MiB"


@case(without_drives={"drives": 0}, busy_cpus={"busy_per_core": 8})
def slow_downloads_spare_the_nodes(lab: Lab, drives: int = 2, busy_per_core: int = 0) -> None:
    nodes, gateway = cluster_with_gateway(lab, drives)
    add_quiet_tenant(nodes[0])
    content = random.randbytes(32 * MIB)
    nodes[0].require("PUT", "/data/large", content)
    if drives:
        nodes[0].insist("drive", "flush")
    before = [memory_mib(node) for node in nodes]
    with cpu_load_without_election(busy_per_core, nodes[0]), stalled_downloads(gateway, "/data/large", 500) as connections:
        time.sleep(12)
        assert (put := as_quiet(gateway, "PUT", "/quiet/key", b"x")).ok, put
        # First, because the server disconnects a download that stalls for a minute.
        assert connections[0].getresponse().read() == content
        responses = [connection.getresponse() for connection in connections[1:]]
        assert_only_slow_down([Response(one.status, b"" if one.status == 200 else one.read(), {}) for one in responses])
    grown = [memory_mib(node) - was for node, was in zip(nodes, before, strict=True)]
    assert max(grown) < 400, f"the nodes grew by {grown} MiB"


@case(direct={"size": 6 * MIB, "clients": 200}, busy_cpus={"busy_per_core": 8})
def upload_burst_does_not_time_out(lab: Lab, size: int = 2 * MIB, clients: int = 500, busy_per_core: int = 0) -> None:
    (nodes, gateway), content = cluster_with_gateway(lab, drives=2), random.randbytes(size)
    with cpu_load_without_election(busy_per_core, nodes[0]):
        responses = in_parallel(lambda number: gateway.request("PUT", f"/data/{number}", content, timeout=180), range(clients), clients)
    assert_only_slow_down(responses)
    stored = [number for number, response in enumerate(responses) if response.ok]
    assert all(gateway.require("GET", f"/data/{number}").body == content for number in stored[::25])


@case()
def new_gateway_serves_its_first_request(lab: Lab) -> None:
    nodes, content = lab.cluster(3, drives=2), random.randbytes(16 * MIB)
    nodes[0].require("PUT", "/data/large", content)
    nodes[0].insist("drive", "flush")
    # Each has a new token, of which the nodes learn at different times.
    for node in nodes:
        response = add_gateway(lab, node).request("GET", "/data/large")
        assert response.body == content, response


@case()
def paused_gateway_keeps_its_connections(lab: Lab) -> None:
    nodes, gateway = cluster_with_gateway(lab)
    end = time.monotonic() + 7
    puts: list[Response] = []

    def client(number: int) -> None:
        assert gateway.process
        while time.monotonic() < end:
            if number:
                puts.append(gateway.request("PUT", f"/data/{number}", b"x"))
            else:
                time.sleep(2)
                gateway.process.send_signal(signal.SIGSTOP)
                time.sleep(2)
                gateway.process.send_signal(signal.SIGCONT)

    in_parallel(client, range(33), 33)
    assert_only_slow_down(puts)
    assert any(put.ok for put in puts[-32:]), "no write succeeded after the pause"
    for node in nodes:
        # Only a gateway's ID is this long.
        assert not re.search(r"node \d{19,}: stopped responding", node.log.read_text()), f"{node} disconnected the gateway"


@case()
def rate_limits_apply_through_a_gateway(lab: Lab) -> None:
    nodes, gateway = cluster_with_gateway(lab)
    add_quiet_tenant(nodes[0])

    def is_rejected() -> bool:
        return any(b"SlowDown" in as_quiet(gateway, "GET", "/quiet/absent").body for _ in range(10))

    nodes[1].insist("quota", "set", "quiet", "--requests-per-second", "1", seconds=60)
    lab.within(10, "the gateway enforces the limit", is_rejected)
    assert all(gateway.request("GET", "/data").ok for _ in range(10)), "another tenant is limited"
    nodes[2].insist("quota", "unset", "quiet", seconds=60)
    lab.within(10, "the gateway has removed the limit", lambda: not is_rejected())
