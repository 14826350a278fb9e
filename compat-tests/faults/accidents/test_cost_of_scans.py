"""Costs that must not grow with deleted rows, idle lifecycle rules or the parts of an object."""

import json
import random
import re
import time
from functools import partial

from harness import until

from .cases import case
from .cost import cost_ms, stays_level, wait_until_idle
from .disk import MIB
from .lab import Lab, form_store
from .node import Node
from .objects import ENCRYPTED, create_bucket, in_parallel
from .tenants import add_gateway
from .versions import enable_versioning

EXPIRE = "<Expiration><Days>30</Days></Expiration>"
ABORT = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>30</DaysAfterInitiation></AbortIncompleteMultipartUpload>"


def store(lab: Lab, groups: int = 8, other_keys: int = 0) -> Node:
    """Without other keys, merges would soon drop the tombstones of deleted rows."""
    node = lab.node()
    node.environment |= {"MINIKV_AUDIT": "false", "MINIKV_FSYNC": "never", "MINIKV_GROUPS": str(groups)}
    node.options = ["--data-dir", str(node.root / "data")]
    form_store(node)
    create_bucket(node, "archive")
    batch(node, [{"put": f"archive/{number}", "value": "x"} for number in range(other_keys)])
    return node


def batch(node: Node, writes: list[dict[str, str]]) -> None:
    for at in range(0, len(writes), 1000):
        response = node.require("POST", "/kv/v1/_batch", json.dumps({"do": writes[at : at + 1000]}).encode())
        assert b'"error"' not in response.body, response.body[:500]


def elements(node: Node, method: str, url: str, name: str, headers: dict[str, str] | None = None) -> list[str]:
    return re.findall(f"<{name}>(.*?)<", node.require(method, url, headers=headers).body.decode())


def set_rules(node: Node, bucket: str, prefixes: list[str], action: str, status: str = "Enabled") -> None:
    create_bucket(node, bucket)
    rules = "".join(f"<Rule><ID>r{prefix}</ID><Status>{status}</Status><Filter><Prefix>{prefix}</Prefix></Filter>{action}</Rule>" for prefix in prefixes)
    node.require("PUT", f"/{bucket}?lifecycle", f"<LifecycleConfiguration>{rules}</LifecycleConfiguration>".encode())


def multipart(node: Node, key: str, parts: dict[int, bytes], codec: str, headers: dict[str, str] | None) -> str:
    node.require("PUT", f"/admin/v1/buckets/data/compression?to={codec}")
    url = f"/data/{key}"
    (upload,) = elements(node, "POST", f"{url}?uploads", "UploadId", headers)

    def send(number: int) -> str:
        etag = node.require("PUT", f"{url}?partNumber={number}&uploadId={upload}", parts[number]).headers["etag"]
        return f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"

    node.require("POST", f"{url}?uploadId={upload}", f"<CompleteMultipartUpload>{''.join(in_parallel(send, parts))}</CompleteMultipartUpload>".encode())
    return url


@case(quick=False, markers={"markers": True}, single_deletes={"singly": True})
def deleting_a_version_costs_the_same_however_many_were_deleted(lab: Lab, markers: bool = False, singly: bool = False) -> None:
    """In the order of ListObjectVersions, as every tool that empties a bucket does."""
    node = store(lab, 1, 40_000)
    enable_versioning(node)
    pages = 12 if singly else 6
    batch(node, [{"delete": "data/state"} if markers else {"put": "data/state", "value": "x"}] * 1000 * pages)

    def delete(versions: list[str], one_by_one: bool) -> None:
        assert len(versions) == 1000
        if one_by_one:
            in_parallel(lambda version: node.require("DELETE", f"/data/state?versionId={version}"), versions, 1)
        else:
            listed = "".join(f"<Object><Key>state</Key><VersionId>{version}</VersionId></Object>" for version in versions)
            node.require("POST", "/data?delete", f"<Delete>{listed}</Delete>".encode())

    versions = partial(elements, node, "GET", "/data?versions", "VersionId")
    costs = [cost_ms(node, partial(delete, versions(), singly and page in (0, pages - 1)), 1) for page in range(pages)]
    assert costs[-1] < (2 if singly else 2.5) * costs[0], f"each 1,000 versions took {[round(cost) for cost in costs]} ms"
    assert not versions()


@case(
    quick=False,
    s3_and_eight_groups={"url": "/data?list-type=2&prefix=jobs/&delimiter=/", "groups": 8},
    versions={"url": "/data?versions&prefix=jobs/"},
    scattered_names={"stride": 7919},
)
def polling_an_empty_queue_costs_the_same_after_many_jobs(lab: Lab, url: str = "/kv/v1/data?prefix=jobs/&limit=1", groups: int = 1, stride: int = 1) -> None:
    node = store(lab, groups, 150_000)

    def poll_after(jobs: range) -> float:
        keys = [f"jobs/{job * stride % 100_003:06}" for job in jobs]
        batch(node, [{"put": f"data/{key}", "value": "x"} for key in keys])
        assert min(keys).encode() in node.require("GET", url).body
        batch(node, [{"delete": f"data/{key}"} for key in keys])
        # The deletes start a checkpoint, whose CPU time would count as that of the polls.
        wait_until_idle(node)
        return cost_ms(node, lambda: node.require("GET", url), 21)

    # The highest cost on the way, because a merge may lower it for a while.
    stays_level("finished jobs", "ms", (1_000, 31_000), lambda jobs: max(poll_after(jobs[at : at + 6_000]) for at in range(0, len(jobs), 6_000)))


@case(quick=False, enabled={"action": EXPIRE + ABORT, "status": "Enabled"})
def idle_cost_does_not_grow_with_the_square_of_the_lifecycle_buckets(lab: Lab, action: str = EXPIRE, status: str = "Disabled") -> None:
    """A day of 40 s has a round every 5 s."""
    lab.configure(lifecycle_day_seconds=40)
    node = store(lab)

    def measure(numbers: range) -> float:
        in_parallel(lambda number: set_rules(node, f"other-{number}", [""], action, status), numbers, 48)
        time.sleep(10)
        return cost_ms(node, lambda: time.sleep(6), 3)

    stays_level("buckets", "ms in 6 s", (300, 6_000), measure, ratio=10)


@case(quick=False)
def lifecycle_scan_skips_empty_prefixes_and_objects_that_cannot_expire(lab: Lab) -> None:
    lab.configure(lifecycle_day_seconds=2)
    node = store(lab, other_keys=100)
    set_rules(node, "archive", [""], ABORT.replace("30", "1"))
    node.require("POST", "/archive/upload?uploads")
    node.require("PUT", "/data/500x", b"x")

    def measure(numbers: range) -> float:
        set_rules(node, "data", [f"{number:03}/" for number in range(numbers.stop)], EXPIRE.replace("30", "1"))
        return cost_ms(node, lambda: time.sleep(4), 3)

    stays_level("rules", "ms in two days", (2, 1_000), measure)
    assert node.report("status")["lifecycle"]["seen"] < 100
    assert not elements(node, "GET", "/archive?uploads", "UploadId")
    batch(node, [{"put": f"data/{number:03}/key", "value": "x"} for number in range(0, 1000, 3)])
    until("the objects have expired", lambda: elements(node, "GET", "/data", "Key") == ["500x"], interval=1)


@case(quick=False, encrypted_zstd={"codec": "zstd", "headers": ENCRYPTED})
def ranged_read_does_not_depend_on_the_number_of_parts(lab: Lab, codec: str = "lz4", headers: dict[str, str] | None = None) -> None:
    node = store(lab)
    (upload,) = elements(node, "POST", "/data/copy?uploads", "UploadId")

    def measure(parts: int) -> dict[str, float]:
        url = multipart(node, str(parts), dict.fromkeys(range(1, parts + 1), bytes(5 * MIB)), codec, headers)
        source = {"x-amz-copy-source": url, "x-amz-copy-source-range": f"bytes={parts * 5 * MIB - 100}-{parts * 5 * MIB - 1}"}
        reads = {
            "range": partial(node.require, "GET", url, headers={"range": "bytes=-100"}),
            "part": partial(node.require, "HEAD", f"{url}?partNumber={parts}"),
            "copy": partial(node.require, "PUT", f"/data/copy?partNumber=1&uploadId={upload}", headers=source),
        }
        return {name: round(cost_ms(node, read, 21), 2) for name, read in reads.items()}

    small, large = measure(20), measure(950)
    assert all(large[name] < 2 * small[name] for name in small), f"{small} ms with 20 parts, {large} ms with 950"


@case(quick=False)
def ranges_of_unequal_parts_are_read_correctly(lab: Lab) -> None:
    (node,) = lab.cluster(1)
    gateway, dice = add_gateway(lab, node), random.Random(1)
    # Every fifth part is incompressible, and some numbers are unused.
    parts = {n: dice.randbytes(1000 + n) * 5243 if n % 5 else dice.randbytes(5 * MIB) for n in range(2, 26) if n % 4} | {99: b"end"}
    whole = b"".join(parts.values())
    for codec, headers in ("off", None), ("off", ENCRYPTED), ("lz4", None), ("zstd", ENCRYPTED):
        url, offset = multipart(node, "replaced", parts, codec, headers), 0
        for number, part in enumerate(parts.values(), 1):
            reader = dice.choice([node, gateway])
            response = reader.require("GET", f"{url}?partNumber={number}")
            assert response.body == part and response.headers["content-range"].startswith(f"bytes {offset}-"), (codec, number)
            for first, length in (offset, 1), (max(offset - 1, 0), 2), (dice.randrange(len(whole)), dice.randrange(1, 12 * MIB)):
                response = reader.require("GET", url, headers={"range": f"bytes={first}-{first + length - 1}"})
                assert response.body == whole[first : first + length], (codec, first, length)
            offset += len(part)
        assert [node.request("GET", f"{url}?partNumber={number}").status for number in (0, len(parts) + 1, 99)] == [400, 416, 416]
