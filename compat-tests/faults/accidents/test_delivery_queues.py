"""Idle delivery queues and watchers cost nothing, and miss nothing."""

import json
import os
import time
from collections.abc import Callable
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

from .cases import case
from .client import ACCESS, ROOT, SECRET, sign
from .cost import cost_ms, peak_mib, stays_level
from .disk import MIB
from .lab import Lab, form_store
from .node import Node
from .objects import create_bucket, in_parallel
from .versions import enable_versioning


class Webhook(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), EventHandler)
        self.keys: set[str] = set()
        self.is_down = False
        Thread(target=self.serve_forever, daemon=True).start()

    def define(self, node: Node, target: str) -> None:
        node.require("PUT", f"/admin/v1/targets/{target}", json.dumps({"url": f"http://127.0.0.1:{self.server_port}/"}).encode())


class EventHandler(BaseHTTPRequestHandler):
    server: Webhook

    def do_POST(self) -> None:
        event, is_down = json.loads(self.rfile.read(int(self.headers["content-length"]))), self.server.is_down
        if not is_down:
            self.server.keys.add(event["Key"])
        self.send_response_only(503 if is_down else 200)
        self.end_headers()


def store(lab: Lab) -> Node:
    node = lab.node_with_directories(0)
    node.environment["MINIKV_FSYNC"] = "never"
    form_store(node)
    return node


def define_site(node: Node, site: Node) -> None:
    node.require("PUT", "/admin/v1/sites/away", json.dumps({"endpoint": f"http://{site.s3}", "access_key": ACCESS, "secret_key": SECRET}).encode())


def replicate(node: Node, site: Node, bucket: str) -> None:
    for side in site, node:
        create_bucket(side, bucket)
        enable_versioning(side, bucket)
    rule = (
        "<ID>all</ID><Priority>1</Priority><Status>Enabled</Status><Filter/><DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>"
        f"<Destination><Bucket>arn:minikv:replication::away:{bucket}</Bucket></Destination>"
    )
    node.require("PUT", f"/{bucket}?replication", f"<ReplicationConfiguration><Role/><Rule>{rule}</Rule></ReplicationConfiguration>".encode())


def notify(node: Node, bucket: str, target: str) -> None:
    create_bucket(node, bucket)
    rule = f"<QueueConfiguration><Queue>arn:minikv:sqs::{target}:webhook</Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration>"
    node.require("PUT", f"/{bucket}?notification", f"<NotificationConfiguration>{rule}</NotificationConfiguration>".encode())


def watch(node: Node, prefix: str) -> HTTPConnection:
    target, headers = sign(node.http, "minikv", "GET", f"/kv/v1/data?watch=now&prefix={prefix}", {}, time.time(), ROOT)
    connection = HTTPConnection(node.http, timeout=60)
    connection.request("GET", target, headers=headers)
    response = connection.getresponse()
    assert response.status == 200, response.read()
    return connection


def subscriber(lab: Lab, node: Node, kind: str) -> Callable[[int], None]:
    """Returns a function that adds one subscriber of this kind."""
    if kind == "links":
        site = store(lab)
        define_site(node, site)
        return lambda number: replicate(node, site, f"other-{number}")
    if kind == "watchers":
        connections: list[HTTPConnection] = []
        return lambda number: connections.append(watch(node, f"other-{number}"))
    webhook = Webhook()
    webhook.define(node, "all")

    def add(number: int) -> None:
        if kind == "targets":
            webhook.define(node, str(number))
        notify(node, f"other-{number}", str(number) if kind == "targets" else "all")

    return add


@case(quick=False, targets={"kind": "targets"}, rules={"kind": "rules", "most": 2000}, watchers={"kind": "watchers", "most": 900})
def write_does_not_pay_for_other_subscribers(lab: Lab, kind: str = "links", most: int = 300) -> None:
    node = store(lab)
    add = subscriber(lab, node, kind)
    # A median of short runs omits what happens every ten seconds for each bucket or watcher, however many writes there are.
    pause, times = (0.03, 11) if kind in ("rules", "watchers") else (0.25, 1)

    def write() -> None:
        for number in range(30):
            node.require("PUT", f"/data/{number}", b"x")
            time.sleep(pause)

    def measure(numbers: range) -> float:
        in_parallel(add, numbers, 16)
        time.sleep(5)
        return cost_ms(node, write, times) / 30

    stays_level(kind, "ms", (20, most), measure, ratio=1.7)


@case(quick=False, targets={"kind": "targets"})
def new_rule_does_not_pay_for_other_rules(lab: Lab, kind: str = "links") -> None:
    node = store(lab)
    add, unused = subscriber(lab, node, kind), iter(range(1000, 2000))

    def add_one() -> None:
        add(next(unused))
        time.sleep(0.3)

    def measure(numbers: range) -> float:
        in_parallel(add, numbers, 16)
        time.sleep(5)
        return cost_ms(node, add_one)

    stays_level(kind, "ms", (20, 600), measure, ratio=1.7)


@case(quick=False, cluster={"count": 3})
def idle_queues_outlast_the_retention_of_the_feed(lab: Lab, count: int = 1) -> None:
    """Each node crashes in turn, while one target is down and one is not defined."""
    lab.environment |= {"MINIKV_GROUPS": "1", "MINIKV_AUDIT": "false"}
    nodes, site, webhook = lab.cluster(count), store(lab), Webhook()
    node = nodes[0]
    define_site(node, site)
    replicate(node, site, "copied")
    for name in "idle", "failing", "undefined":
        webhook.define(node, name)
        notify(node, name, name)
    batch = json.dumps({"do": [{"put": f"data/{number}", "value": "x"} for number in range(1000)]}).encode()
    for _ in range(110):
        node.require("POST", "/kv/v1/_batch", batch)
    webhook.is_down = True
    node.insist("target", "delete", "undefined", "--force", seconds=0)
    time.sleep(3)
    for name in "failing", "undefined", "data":
        node.require("PUT", f"/{name}/key", b"x")
    for crashing in nodes:
        time.sleep(5)
        crashing.kill()
        time.sleep(3)
        crashing.start()
    webhook.is_down = False
    webhook.define(node, "undefined")
    for name in "idle", "copied":
        node.require("PUT", f"/{name}/key", b"x")
    lab.within(90, "all events arrive", lambda: webhook.keys == {"idle/key", "failing/key", "undefined/key"})
    lab.within(30, "the object is replicated", lambda: site.request("HEAD", "/copied/key").ok)
    assert not any("events are missing" in member.log.read_text() for member in nodes)


@case()
def write_right_after_a_new_rule_is_delivered(lab: Lab) -> None:
    node, webhook = store(lab), Webhook()
    for target in range(5):
        webhook.define(node, str(target))

    def subscribe_and_write(number: int) -> None:
        notify(node, f"other-{number}", str(number % 5))
        node.require("PUT", f"/other-{number}/key", b"x")

    in_parallel(subscribe_and_write, range(40))
    lab.within(30, "all events arrive", lambda: len(webhook.keys) == 40)


@case(quick=False)
def replication_backlog_fits_into_the_memory_budget(lab: Lab) -> None:
    site = store(lab)
    lab.environment["MINIKV_LIMITS_MEMORY_MIB"] = "128"
    node, body = store(lab), os.urandom(3 * MIB)
    define_site(node, site)
    in_parallel(lambda number: replicate(node, site, f"other-{number}"), range(15))
    node.insist("site", "delete", "away", "--force", seconds=0)
    urls = [f"/other-{number % 15}/{number}" for number in range(150)]
    for url in urls:
        node.require("PUT", url, body)

    def catch_up() -> None:
        define_site(node, site)
        lab.within(120, "all objects are replicated", lambda: all(site.request("HEAD", url).ok for url in urls))

    peak = peak_mib(node, catch_up)
    assert peak < 96, f"{peak} MiB"
