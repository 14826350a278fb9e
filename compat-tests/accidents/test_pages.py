"""Pages are bounded, so that a small server survives many of them, and together they are complete."""

import json
import re
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any
from urllib.parse import quote

from harness import until

from .cases import case
from .client import ROOT, sign
from .cost import peak_mib, stays_level
from .disk import MIB
from .lab import Lab, form_store
from .node import Node
from .objects import in_parallel
from .versions import enable_versioning

BUDGET_MIB = 128
AUDIT = "/admin/v1/audit"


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
    address, service = (node.s3, "s3") if url.startswith("/data") else (node.http, "minikv")
    method, (host, port) = "POST" if body else "GET", address.split(":")
    target, headers = sign(address, service, method, url, {"content-length": str(len(body))}, time.time(), ROOT)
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
