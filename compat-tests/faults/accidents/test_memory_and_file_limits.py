"""A server with little memory or few file descriptors. Clients may be told to slow down, but it keeps running."""

import json
import random
import re
import resource
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from .cases import case
from .client import ROOT, Response, sign
from .disk import MIB
from .lab import Lab, form_store
from .node import Node
from .objects import create_bucket, in_parallel
from .tenants import add_keys, assert_only_slow_down, stalled_downloads

ENCRYPTED = {"x-amz-server-side-encryption": "AES256"}
NAS: dict[str, object] = {"mib": 256, "drives": 6}


def confined_store(lab: Lab, mib: int, drives: int = 0, nodes: int = 1) -> Node:
    lab.memory_mib = mib
    if nodes > 1:
        return lab.cluster(nodes, drives)[0]
    form_store(node := lab.node_with_directories(drives))
    return node


def survives(lab: Lab, load: Callable[[], object], share: float = 1) -> None:
    """Also checks the sum of process memory and socket buffers, which cgroups of version 1 do not limit."""
    with ThreadPoolExecutor(1) as pool:
        running, peak = pool.submit(load), 0
        while not running.done():
            peak = max(peak, *(node.cgroup.used_mib() for node in lab.nodes if node.cgroup))
            time.sleep(0.05)
    print(f"  at most {peak} of {lab.memory_mib} MiB")
    assert all(node.is_running() for node in lab.nodes), "a server was killed"
    running.result()
    assert peak < share * lab.memory_mib
    lab.nodes[0].require("PUT", "/data/afterward", bytes(2 * MIB))


def survives_clients(lab: Lab, clients: int, request: Callable[[int], Response], rounds: int = 3) -> None:
    def briefly(number: int) -> Response:
        response = request(number)
        return Response(response.status, response.body[:500], {})

    survives(lab, lambda: assert_only_slow_down(in_parallel(briefly, range(rounds * clients), clients)))


def stall(node: Node, url: str, count: int) -> None:
    with stalled_downloads(node, url, count):
        time.sleep(20)
        assert (response := node.request("PUT", "/data/meanwhile", b"x")).ok, response


@case(drives={"drives": 6})
def more_connections_than_descriptors_do_not_stop_the_server(lab: Lab, drives: int = 0) -> None:
    node = lab.node_with_directories(drives)
    node.launch(wrapper=["prlimit", "--nofile=1024:1024"])
    node.wait_until_ready()
    create_bucket(node, "data")
    with stalled_downloads(node, "/data?location", 1040):
        for number in range(24):
            assert (response := node.retry("PUT", f"/data/{number}", bytes(MIB), seconds=20)).ok, response
        assert node.is_ready()
    assert "open files" not in node.log.read_text()


@case(quick=False, drives={"drives": 6, "seconds": 40})
def lack_of_descriptors_is_no_disk_failure(lab: Lab, drives: int = 0, seconds: int = 5) -> None:
    form_store(node := lab.node_with_directories(drives))
    assert node.process
    content = random.randbytes(24 * MIB)
    target, headers = sign(node.s3, "s3", "PUT", "/data/large", {}, time.time(), ROOT)
    with stalled_downloads(node, "/data?location", 1) as (connection,), ThreadPoolExecutor(1) as pool:
        connection.getresponse().read()
        limits = resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        # It may fail. It only makes the server open files.
        pool.submit(connection.request, "PUT", target, content, headers)
        time.sleep(seconds)
        assert node.is_running(), node.log.read_text()[-500:]
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, limits)
    node.require("PUT", "/data/large", content)
    assert node.require("GET", "/data/large").body == content
    assert "too many files are open" in (log := node.log.read_text())
    assert not re.findall("went offline|takes no new fragments|the drive is not responding", log), log[-2000:]


@case(parts={"clients": 40, "size": 8 * MIB}, encrypted={"headers": ENCRYPTED, "size": 3 * MIB}, inline={"clients": 700, "size": 60_000},
      nas=NAS | {"size": 3 * MIB}, nas_direct=NAS | {"clients": 40, "size": 8 * MIB}, cluster={"mib": 256, "nodes": 3, "drives": 2, "clients": 40, "size": 6 * MIB})
def concurrent_uploads_fit(
    lab: Lab, mib: int = 128, drives: int = 0, nodes: int = 1, clients: int = 100, size: int = MIB, headers: dict[str, str] | None = None
) -> None:
    node, content = confined_store(lab, mib, drives, nodes), random.randbytes(size)
    upload = re.findall("<UploadId>(.*?)<", node.require("POST", "/data/parts?uploads").body.decode())[0]
    url = f"/data/parts?uploadId={upload}&partNumber=" if size > 5 * MIB else "/data/"
    survives_clients(lab, clients, lambda number: node.request("PUT", f"{url}{number + 1}", content, headers))
    if drives:
        survives(lab, lambda: node.insist("drive", "flush"))


@case(quick=False, larger={"mib": 512, "count": 450}, encrypted={"mib": 128, "headers": ENCRYPTED}, one_frame={"mib": 128, "size": MIB}, nas=NAS)
def slow_downloads_fit(lab: Lab, mib: int = 256, drives: int = 0, count: int = 300, size: int = 16 * MIB, headers: dict[str, str] | None = None) -> None:
    node = confined_store(lab, mib, drives)
    node.require("PUT", "/data/film", random.randbytes(size), headers)
    survives(lab, lambda: stall(node, "/data/film", count))


@case(quick=False)
def unread_listings_fit(lab: Lab) -> None:
    node = confined_store(lab, 128)
    add_keys(node, range(2000), 1)
    survives(lab, lambda: stall(node, "/data?versions", 600))


@case(quick=False, nas=NAS)
def idle_connections_fit(lab: Lab, mib: int = 128, drives: int = 0) -> None:
    node = confined_store(lab, mib, drives)
    node.require("PUT", "/data/note", b"x")
    survives(lab, lambda: stall(node, "/data/note", 10_000))


@case(quick=False, large_values={"keys": 15, "size": 1_000_000, "clients": 12}, inline_values={"keys": 250, "size": 60_000, "clients": 12})
def batches_fit(lab: Lab, keys: int = 1000, size: int = 100, clients: int = 100) -> None:
    node, names = confined_store(lab, 128), [f"data/{number}" for number in range(keys)]
    batch = json.dumps({"do": [{"put": name, "value": "x" * size} for name in names]}).encode()
    survives_clients(lab, clients, lambda _: node.request("POST", "/kv/v1/_batch", batch), 1)
    survives_clients(lab, clients, lambda _: node.request("POST", "/kv/v1/_get", json.dumps({"keys": names}).encode()), 1)
    survives_clients(lab, 100, lambda _: node.request("GET", "/kv/v1/data?values=1&limit=1000"), 1)


@case(quick=False)
def copies_fit(lab: Lab) -> None:
    node = confined_store(lab, 128)
    node.require("PUT", "/data/source", random.randbytes(6 * MIB))
    survives_clients(lab, 60, lambda number: node.request("PUT", f"/data/{number}", b"", ENCRYPTED | {"x-amz-copy-source": "/data/source"}), 1)


def assert_has_keys(node: Node, count: int) -> None:
    page, found = {"next": ""}, 0
    while "next" in page:
        page = json.loads(node.require("GET", "/kv/v1/data?prefix=f&limit=1000" + (page["next"] and f"&next={page['next']}")).body)
        found += len(page["items"])
    assert found == count
    node.insist("verify", seconds=0)


@case(quick=False)
def log_of_a_larger_machine_is_replayed_in_little_memory(lab: Lab) -> None:
    lab.configure(overlay_mib=512)
    lab.environment["MINIKV_GROUPS"] = "16"
    form_store(node := lab.node_with_directories(0))
    add_keys(node, range(72_000), 5, digits=1000)
    node.kill()
    del node.environment["MINIKV_STORE_OVERLAY_MIB"]
    lab.memory_mib = 128
    lab.confine(node)
    survives(lab, node.start)
    node.kill()
    node.start()
    assert_has_keys(node, 72_000)


@case(quick=False)
def follower_catches_up_in_little_memory(lab: Lab) -> None:
    first, last = confined_store(lab, 256, nodes=3), lab.nodes[2]
    last.stop()
    add_keys(first, range(200_000), 5, digits=1000)
    last.launch()

    def catch_up() -> None:
        last.wait_until_ready()
        assert_has_keys(last, 200_000)

    # Requests need the other half.
    survives(lab, catch_up, share=0.5)


@case()
def small_budget_is_logged_with_a_warning(lab: Lab) -> None:
    lab.environment["MINIKV_LIMITS_MEMORY_MIB"] = "100"
    form_store(node := lab.node_with_directories(0))
    assert re.search(r"memory_mib\W+100\W+connections\W+800", log := node.log.read_text()), log
    assert "the memory budget is too small" in log
