"""The summary in commands and metrics: on every server, during outages, and with many buckets."""

import time
import urllib.request

from .cases import case
from .client import send
from .cost import cost_ms
from .disk import MIB
from .lab import Lab, form_store
from .node import Node, start_all
from .objects import Objects, create_bucket, in_parallel
from .stores import packed_store
from .tenants import add_gateway


def scrape(node: Node) -> dict[str, float]:
    """Fails well before Prometheus would give up."""
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{node.http}/metrics", timeout=6) as response:
        lines = [line.rsplit(" ", 1) for line in response.read().decode().splitlines() if not line.startswith("#")]
    return {name.removeprefix("minikv_"): float(value) for name, value in lines}


def expect(lab: Lab, *servers: Node, **wanted: int | None) -> None:
    def agree(server: Node) -> bool:
        metrics = scrape(server)
        return all(metrics.get(f"store_{name}") == value for name, value in wanted.items())

    lab.within(20, f"the metrics show {wanted}", lambda: all(map(agree, servers)))


@case(quick=False, with_drives={"drives": 2})
def frozen_and_killed_nodes_are_counted(lab: Lab, drives: int = 0) -> None:
    first, second, third = lab.cluster(3, drives)
    servers = first, add_gateway(lab, first)
    Objects().write(first, 2, 5 * MIB)
    expect(lab, *servers, nodes=3, nodes_down=0, node_tolerance=1, objects=2, used_bytes=10 * MIB)
    assert len({server.report("summary")["tolerance"]["text"] for server in servers}) == 1
    assert scrape(servers[1])['bucket_used_objects{bucket="data"}'] == 2
    with third.paused():
        expect(lab, *servers, nodes_down=1, node_tolerance=0, healthy=0, available=1)
        with second.paused():
            expect(lab, *servers, nodes_down=2, available=0, free_bytes=None)
    expect(lab, *servers, nodes_down=0, node_tolerance=1)
    third.kill()
    expect(lab, *servers, nodes_down=1, available=1, objects=2)
    second.kill()
    expect(lab, *servers, nodes_down=2, available=0)
    for server in servers:
        began = time.monotonic()
        assert server.run("status").stdout.startswith("health    2 of 3 nodes are offline, and some or all data is unavailable.")
        assert time.monotonic() < began + 10


@case(quick=False)
def node_that_was_never_started_is_down(lab: Lab) -> None:
    nodes = [lab.member() for _ in range(3)]
    for node in nodes:
        node.options += ["--initial-nodes", ",".join(one.http for one in nodes)]
    start_all(nodes)
    nodes[0].stop()
    nodes[0].options[-1] += f",{lab.member().http}"
    nodes[0].start()
    expect(lab, nodes[0], nodes=4, nodes_down=1, healthy=0)


@case(quick=False, two_zones={"zones": "aab", "text": "1 node (3 replicas)"})
def zone_may_fail_only_if_the_others_have_a_majority(lab: Lab, zones: str = "abcc", text: str = "1 node or 1 zone (3 replicas)") -> None:
    nodes = [lab.member() for _ in zones]
    for node, zone in zip(nodes, zones, strict=True):
        node.options[node.options.index("--zone") + 1] = zone
    form_store(*nodes)
    Objects().write(nodes[0], 5)
    lab.within(30, text, lambda: all(node.report("summary")["tolerance"]["text"] == text for node in nodes))
    lab.within(30, "the trail has records", lambda: scrape(nodes[0])["audit_records_total"])
    lab.within(30, "replicas count no audit records", lambda: sum(group["objects"] for node in nodes for group in node.report("status")["groups"]) == 15)


@case(quick=False)
def commands_agree_while_drives_fail(lab: Lab) -> None:
    node, _ = packed_store(lab, 6)
    expect(lab, node, healthy=1, drive_tolerance=2, objects=24)
    status = node.run("status").stdout
    assert " usable; " in status and "may fail  2 drives (erasure coding 4+2)" in status, status
    lab.within(30, "the free space agrees", lambda: f"about {node.report('summary')['space']['text'].partition(' free')[0]} for" in node.run("erasure", "status").stdout)
    node.drives[5].cut()
    lab.within(30, "the store is degraded", lambda: node.report("summary")["health"]["state"] == "degraded")
    expect(lab, node, healthy=0, available=1, drive_tolerance=1)
    assert node.erasure()["drive_tolerance"] == 1


@case(quick=False)
def last_backup_is_shown(lab: Lab) -> None:
    form_store(node := lab.node_with_directories(0))
    assert scrape(node)["backup_last_success_timestamp_seconds"] == 0
    node.insist("backup", str(lab.home / "backup"), seconds=0)
    lab.within(20, "the metrics show it", lambda: scrape(node)["backup_last_success_timestamp_seconds"] > time.time() - 600)
    assert " ago to " in node.run("status").stdout.splitlines()[3]


@case(quick=False)
def bucket_metrics_are_bounded_and_private(lab: Lab) -> None:
    lab.environment["MINIKV_PUBLIC_METRICS"] = "true"
    form_store(node := lab.node_with_directories(0))
    proxied = {"via": "1.1 proxy"}
    for service, is_shown in ("minikv", True), ("wrong", False):
        response = send(node.http, service, "GET", "/metrics", b"", proxied, time.time(), 30)
        assert response.ok and (b'bucket="data"' in response.body) == is_shown
    assert scrape(node)["bucket_metrics_truncated"] == 0
    costs = []
    for numbers in range(500), range(500, 3000):
        in_parallel(lambda number: create_bucket(node, f"bucket-{number}"), numbers)
        costs.append(cost_ms(node, lambda: scrape(node)))
        metrics = scrape(node)
        assert sum(name.startswith("bucket_used_bytes") for name in metrics) == 500 and metrics["bucket_metrics_truncated"] == 1
    print(f"  CPU per scrape with 500 and 3,000 buckets: {costs[0]:.0f} and {costs[1]:.0f} ms")
    assert costs[1] < 2.5 * costs[0]
