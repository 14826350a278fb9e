"""Pages are bounded, so that a small server survives many of them, and together they are complete."""

import hashlib
import json
import re
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any
from urllib.parse import quote

from harness import until

from .cases import case
from .client import ROOT, Response, send, sign
from .cost import cost_ms, cpu_ms, peak_mib, stays_level
from .disk import MIB
from .lab import Lab, form_store
from .node import Node
from .objects import in_parallel
from .tenants import QUIET, add_gateway, add_quiet_tenant, assert_only_slow_down
from .versions import enable_versioning

BUDGET_MIB = 128
AUDIT = "/admin/v1/audit"
MINIO = "/minio/admin/v3"
NO_BODY = {"x-amz-content-sha256": hashlib.sha256().hexdigest()}


def small_server(lab: Lab, *options: str) -> Node:
    lab.environment["MINIKV_LIMITS_MEMORY_MIB"] = str(BUDGET_MIB)
    node = lab.node()
    node.options = ["--data-dir", str(node.root / "data"), "--fsync", "never", *options]
    form_store(node)
    return node


def delete_keys(node: Node, keys: list[str]) -> None:
    def batch(first: int) -> None:
        node.require("POST", "/kv/v1/_batch", json.dumps({"do": [{"delete": f"data/{key}"} for key in keys[first : first + 1000]]}).encode())

    in_parallel(batch, range(0, len(keys), 1000), 3)


def add_records(node: Node, numbers: range) -> None:
    delete_keys(node, list(map(str, numbers)))
    until("the records are stored", lambda: node.report("audit/verify")["records"] > numbers.stop, interval=1)


def json_pages(node: Node, url: str, parameter: str) -> Iterator[Any]:
    page = json.loads(node.require("GET", url).body)
    yield page
    while page.get("next"):
        page = json.loads(node.require("GET", f"{url}&{parameter}={quote(page['next'])}").body)
        yield page


def xml_pages(node: Node, url: str) -> Iterator[str]:
    markers = {"NextContinuationToken": "continuation-token", "NextMarker": "marker", "NextKeyMarker": "key-marker"}
    markers |= {"NextVersionIdMarker": "version-id-marker", "NextUploadIdMarker": "upload-id-marker"}
    page = ""
    while not page or "<IsTruncated>true" in page:
        query = "".join(f"&{name}={quote(value)}" for tag, name in markers.items() for value in re.findall(f"<{tag}>([^<]+)", page))
        page = node.require("GET", url + query).body.decode()
        yield page


def assert_unread_responses_fit(node: Node, count: int, url: str, body: bytes = b"") -> None:
    address, service = (node.s3, "s3") if not url.startswith(("/admin/", "/kv/")) else (node.http, "minikv")
    method, (host, port) = "POST" if body else "GET", address.split(":")
    target, headers = sign(address, service, method, url, {"content-length": str(len(body))} | ({} if body else NO_BODY), time.time(), ROOT)
    head = "\r\n".join([f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""])

    def stall() -> None:
        with ExitStack() as stack:
            for _ in range(count):
                connection = stack.enter_context(socket.socket())
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                connection.connect((host, int(port)))
                connection.sendall(head.encode() + body)
            time.sleep(5)

    peak = peak_mib(node, stall)
    print(f"{peak} MiB with {count} times {url[:50]}")
    assert peak < BUDGET_MIB


def assert_stops_when_the_client_leaves(node: Node, url: str) -> None:
    started = time.monotonic()
    whole = cost_ms(node, lambda: node.require("GET", url), 3)
    seconds, before = (time.monotonic() - started) / 3, cpu_ms(node)
    for _ in range(3):
        node.request("GET", url, timeout=seconds / 20)
        time.sleep(seconds)
    abandoned = (cpu_ms(node) - before) / 3
    print(f"{url}: {whole:.0f} ms, or {abandoned:.0f} ms if abandoned")
    assert abandoned < whole / 2


def declare(node: Node, kind: str, items: list[dict[str, Any]]) -> None:
    for first in range(0, len(items), 200):
        node.require("POST", "/admin/v1/state", json.dumps({kind: items[first : first + 200]}).encode())


def policy(resources: int) -> str:
    names = [f"arn:aws:s3:::data/{number:0100}" for number in range(resources)]
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": names}]})


def admin_list(node: Node, topic: str, user: tuple[str, str] = ROOT) -> list[Any]:
    """Checks that the pages are small, and add up to what a client gets that does not page."""

    def read(headers: dict[str, str]) -> tuple[Response, list[Any]]:
        response = send(node.http, "minikv", "GET", f"/admin/v1/{topic}", b"", headers, time.time(), 300, user)
        assert response.ok, f"{topic}: {response}"
        (entries,) = json.loads(response.body).values()
        return response, entries

    (_, whole), token = read({}), "first"
    joined: list[Any] = []
    while token != "end":
        response, entries = read({"x-minikv-page": token})
        assert len(response.body) < MIB and len(entries) < 1_050, f"{topic}: {response} and {len(entries)} entries"
        if topic == "usage" and joined and entries and joined[-1]["name"] == entries[0]["name"]:
            joined[-1]["buckets"] += entries.pop(0)["buckets"]
        joined += entries
        token = response.headers["x-minikv-next-page"]
    assert joined == whole, topic
    return whole


@case(quick=False, gateway={"gateway": True})
def admin_lists_are_complete_with_and_without_pages(lab: Lab, gateway: bool = False) -> None:
    lab.environment["MINIKV_LIMITS_MEMORY_MIB"] = str(BUDGET_MIB)
    node, names = lab.cluster(1)[0] if gateway else small_server(lab), [f"item-{number:04}" for number in range(1_100)]
    add_quiet_tenant(node)
    node.insist("policy", "attach", "tenant-admin", "--user", "app", "--tenant", "quiet", seconds=0)
    items: list[dict[str, Any]] = [{"name": name, "tenant": "quiet"} for name in names]
    declare(node, "tenants", [{"name": name} for name in [*names, "sorts-last"]])
    declare(node, "buckets", items + [{"name": f"own-{name}"} for name in names])
    declare(node, "policies", [item | {"document": policy(1)} for item in items])
    declare(node, "groups", items)
    declare(node, "users", [item | {"groups": [item["name"]]} for item in items])
    declare(node, "keys", [{"access-key": name, "secret": QUIET[1], "user": name, "tenant": "quiet"} for name in names])
    node.require("PUT", f"/own-{names[-1]}/key", b"12345")
    front = add_gateway(lab, node) if gateway else node
    for user in ROOT, QUIET:
        assert [(one["name"], one["access_keys"]) for one in admin_list(front, "users", user)] == [(name, 1) for name in ["app", *names]]
        assert [one["members"] for one in admin_list(front, "groups", user)] == [[name] for name in names]
        assert [one["access_key"] for one in admin_list(front, "access-keys", user)] == [*names, QUIET[0]]
        assert [one["name"] for one in admin_list(front, "policies", user) if not one["built_in"]] == names
        assert sum(one["users"] for one in admin_list(front, "tenants", user)) == len(names) + 1
        usage = {one["name"]: [bucket["name"] for bucket in one["buckets"]] for one in admin_list(front, "usage", user)}
        assert usage["quiet"] == [*names, "quiet"] and len(usage) == (len(names) + 3 if user == ROOT else 1)
    assert admin_list(front, "sessions") == admin_list(front, "replication") == []
    exported = front.command("apply", "--export")
    for kind in "tenants", "policies", "groups", "users", "keys", "buckets":
        found = [one.get("access-key") or one["name"] for one in exported[kind]]
        assert [name for name in found if name.startswith("item-")] == names, kind
    buckets = len(admin_list(front, "buckets"))
    for command in "tenant", "user", "group", "policy", "access-key":
        assert sum("item-" in line for line in front.insist(command, "ls", seconds=0).splitlines()) == len(names), command
    assert len(front.insist("bucket", "ls", "--endpoint", f"http://{front.s3}", seconds=0).splitlines()) == buckets
    assert front.command("usage") == front.report("usage")
    assert re.findall("<Name>own-([^<]+)", front.require("GET", "/").body.decode()) == names
    info, own = (json.loads(front.require("GET", f"{MINIO}/{call}", b"", NO_BODY).body) for call in ("info", "datausageinfo"))
    assert (info["buckets"]["count"], info["usage"]["size"], own["bucketsSizes"][f"own-{names[-1]}"]) == (buckets, 5, 5)
    assert front.request("GET", "/admin/v1/users", b"", {"x-minikv-page": "end"}).status == 400
    for url, count in ("/admin/v1/policies", 100), (f"{MINIO}/datausageinfo", 4):
        with ThreadPoolExecutor(count) as pool:
            calls = [pool.submit(front.request, "GET", url, b"", NO_BODY, 300) for _ in range(count)]
        assert_only_slow_down([call.result() for call in calls])
    assert all(call.result().ok for call in calls), "MinIO's lists do not wait for each other"


@case(quick=False)
def large_admin_lists_fit_in_a_cgroup(lab: Lab) -> None:
    lab.memory_mib = BUDGET_MIB
    node, names = small_server(lab, "--audit=false"), [f"user-{number:05}" for number in range(30_000)]
    groups = [f"group-{number}" for number in range(4)]
    declare(node, "groups", [{"name": name} for name in groups])
    declare(node, "users", [{"name": name, "groups": groups} for name in names])
    for topic, count in ("users", len(names)), ("groups", len(groups)), ("access-keys", len(names)):
        if topic == "access-keys":
            declare(node, "keys", [{"access-key": f"key-{name}", "secret": QUIET[1], "user": name, "policy": policy(15)} for name in names])
        assert len(admin_list(node, topic)) == count
        assert_unread_responses_fit(node, 20, f"/admin/v1/{topic}")
    # These have no pages. MinIO's are encrypted.
    for url in "/admin/v1/state", f"{MINIO}/list-users", f"{MINIO}/list-access-keys-bulk?all=true":
        response = node.request("GET", url, b"", NO_BODY, 300)
        assert response.ok and len(response.body) > 50 * len(names), f"{url}: {response}"
        assert_unread_responses_fit(node, 20, url)


@case(quick=False)
def list_without_pages_names_the_paged_call_beyond_its_limit(lab: Lab) -> None:
    node = small_server(lab, "--audit=false")
    for numbers, status in (range(400), 200), (range(400, 500), 400):
        for number in numbers:
            declare(node, "policies", [{"name": f"policy-{number}", "document": policy(150)}])
        response = node.request("GET", f"{MINIO}/list-canned-policies", b"", NO_BODY, 300)
        assert response.status == status, response
    assert b"use the minikv command" in response.body
    assert len(node.command("apply", "--export")["policies"]) == 500


@case(quick=False)
def page_of_users_costs_the_same_when_the_keys_outgrow_their_index(lab: Lab) -> None:
    node = small_server(lab, "--audit=false")

    def measure(numbers: range) -> float:
        declare(node, "users", [{"name": f"user-{number}"} for number in numbers[::10]])
        declare(node, "keys", [{"access-key": f"{number:0128}", "secret": QUIET[1], "user": f"user-{number // 10 * 10}"} for number in numbers])
        assert {user["access_keys"] for user in admin_list(node, "users")} == {10}
        return cost_ms(node, lambda: node.require("GET", "/admin/v1/users", b"", {"x-minikv-page": "first"}), 10)

    stays_level("keys", "ms", (15_000, 60_000), measure, ratio=1.7)


@case(quick=False, newest={"query": "last=20"})
def audit_page_takes_bounded_memory(lab: Lab, query: str = "") -> None:
    node = small_server(lab)

    def measure(numbers: range) -> float:
        add_records(node, numbers)
        return peak_mib(node, lambda: node.require("GET", f"{AUDIT}?{query}"))

    stays_level("records", "MiB", (5_000, 50_000), measure, ratio=2)
    for command, count in (["search"], 50_000), (["tail", "-n", "10000"], 10_000):
        lines = node.insist("audit", *command, "--action", "Delete*", seconds=0).splitlines()
        assert len(lines) == len(set(lines)) == count, f"{command} prints {len(lines)} records"
    assert len(node.report("audit?last=10000")["records"]) == 10_000, "an older client misses records"


@case(quick=False)
def concurrent_audit_searches_fit(lab: Lab) -> None:
    node = small_server(lab)
    add_records(node, range(400_000))
    for query in "user=nobody", "user=nobody&last=20&after=end":
        assert node.report(f"audit?{query}")["next"], f"{query} searches the whole trail"
    assert sum(len(page["records"]) for page in json_pages(node, f"{AUDIT}?key=399999", "after")) == 1
    assert "data" in node.insist("audit", "tail", "--action", "CreateBucket", seconds=0)
    assert_stops_when_the_client_leaves(node, f"{AUDIT}?last=200&user=nobody")
    for rest in "", "?last=10000", "?last=200&user=nobody", "/verify":
        assert_unread_responses_fit(node, 40, AUDIT + rest)


@case(quick=False)
def listings_with_large_metadata_fit(lab: Lab) -> None:
    node, keys = small_server(lab), [f"{number:04}{'k' * 1000}" for number in range(1000)]
    enable_versioning(node)
    headers = {"x-amz-meta-note": "m" * 2000, "content-disposition": "d" * 2000, "x-amz-tagging": "&".join(f"t{n}={'v' * 250}" for n in range(10))}
    in_parallel(lambda key: node.require("PUT", f"/data/{key}", b"x", headers), keys, 4)
    in_parallel(lambda key: node.require("POST", f"/data/{key}?uploads", b"", headers), keys, 4)
    for query in "list-type=2&metadata=true", "delimiter=/", "versions", "uploads":
        assert re.findall("<Key>([^<]+)", "".join(xml_pages(node, f"/data?{query}"))) == keys, query
        assert_unread_responses_fit(node, 60, f"/data?{query}")
    assert_unread_responses_fit(node, 60, "/admin/v1/buckets/data/snapshot?at=2100-01-01T00:00:00Z")


@case(quick=False)
def values_that_need_escapes_fit(lab: Lab) -> None:
    node, keys = small_server(lab), [f"data/{number:02}" for number in range(16)]
    for key in keys:
        node.require("PUT", f"/{key}", bytes(MIB))
    document = json.dumps({"keys": keys}).encode()
    assert_unread_responses_fit(node, 4, "/kv/v1/_get", document)
    assert_unread_responses_fit(node, 30, "/kv/v1/data?values=1")
    for pages in json_pages(node, "/kv/v1/data?values=1", "next"), [json.loads(node.require("POST", "/kv/v1/_get", document).body)]:
        assert [item["key"] for page in pages for item in page["items"] if item["value"] == "\0" * MIB] == keys


@case(quick=False)
def watchers_that_do_not_read_fit(lab: Lab) -> None:
    node = small_server(lab)
    enable_versioning(node)
    token = json.loads(node.require("GET", "/kv/v1/data").body)["watch"]
    delete_keys(node, [f"{number:04}{'k' * 900}" for number in range(5000)])
    assert_unread_responses_fit(node, 150, f"/kv/v1/data?watch={token}")


@case(quick=False)
def listing_among_a_million_delete_markers_ends_early_and_continues(lab: Lab) -> None:
    node = small_server(lab, "--audit=false", "--groups", "2")
    enable_versioning(node)
    delete_keys(node, [f"dir/{number:07}" for number in range(1_050_000)])
    node.require("PUT", "/data/dir/z", b"x")
    for query, expected in ("list-type=2&delimiter=/", [False, True]), ("delimiter=/", [True]):
        assert ["<Prefix>dir/" in page for page in xml_pages(node, f"/data?{query}")] == expected, query
    assert [len(page["items"]) for page in json_pages(node, "/kv/v1/data?limit=5", "next")] == [0, 1]
    assert_stops_when_the_client_leaves(node, "/data?delimiter=/")
