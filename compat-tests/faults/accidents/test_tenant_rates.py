"""A tenant's rate limits hold on every route, and cost other tenants nothing."""

import hashlib
import hmac
import http.client
import json
import os
import re
import time
from base64 import b64encode
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from threading import Thread
from xml.etree import ElementTree

from harness import free_port

from .cases import case
from .client import Response, send, sign
from .disk import MIB
from .lab import Lab, form_store
from .node import Node
from .objects import in_parallel
from .tenants import QUIET, add_quiet_tenant, as_quiet, memory_mib

# Address, method, target, body and headers.
Request = tuple[str, str, str, bytes, dict[str, str]]


def start(lab: Lab, drives: int = 0) -> Node:
    node = lab.member(drives)
    node.options += ["--website-addr", f"127.0.0.1:{free_port()}"]
    form_store(node)
    add_quiet_tenant(node)
    statement = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": "arn:aws:s3:::quiet/*"}
    node.require("DELETE", "/quiet?publicAccessBlock")
    node.require("PUT", "/quiet?policy", json.dumps({"Version": "2012-10-17", "Statement": [statement]}).encode())
    return node


def limit(node: Node, rate: str) -> None:
    node.insist("quota", "set", "quiet", "--bandwidth", rate, seconds=60)


def exchange(request: Request, link: http.client.HTTPConnection) -> Response:
    link.request(*request[1:])
    reply = link.getresponse()
    return Response(reply.status, reply.read(), dict(reply.getheaders()))


def connect(request: Request) -> closing[http.client.HTTPConnection]:
    return closing(http.client.HTTPConnection(request[0], timeout=90))


def signature(scope: str, text: str) -> str:
    key = f"AWS4{QUIET[1]}".encode()
    for part in *scope.split("/"), text:
        key = hmac.digest(key, part.encode(), "sha256")
    return key.hex()


def signed_put(node: Node, body: bytes) -> Request:
    """Without x-amz-content-sha256, as curl signs it, so the body is read before the caller is known."""
    date, path = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), "/kv/v1/quiet/key"
    scope = f"{date[:8]}/us-east-1/minikv/aws4_request"
    text = f"PUT\n{path}\n\nhost:{node.http}\nx-amz-date:{date}\n\nhost;x-amz-date\n{hashlib.sha256(body).hexdigest()}"
    signed = signature(scope, f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{hashlib.sha256(text.encode()).hexdigest()}")
    authorization = f"AWS4-HMAC-SHA256 Credential={QUIET[0]}/{scope}, SignedHeaders=host;x-amz-date, Signature={signed}"
    return node.http, "PUT", path, body, {"x-amz-date": date, "authorization": authorization}


def form_post(node: Node, body: bytes) -> Request:
    date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    scope = f"{date[:8]}/us-east-1/s3/aws4_request"
    fields = {"key": "key", "x-amz-algorithm": "AWS4-HMAC-SHA256", "x-amz-credential": f"{QUIET[0]}/{scope}", "x-amz-date": date}
    conditions = [{"bucket": "quiet"}, *({name: value} for name, value in fields.items())]
    expiration = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 600))
    fields["policy"] = b64encode(json.dumps({"expiration": expiration, "conditions": conditions}).encode()).decode()
    fields["x-amz-signature"] = signature(scope, fields["policy"])
    head = "".join(f'--edge\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields.items())
    head += '--edge\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n'
    return node.s3, "POST", "/quiet", head.encode() + body + b"\r\n--edge--\r\n", {"content-type": "multipart/form-data; boundary=edge"}


@case(
    quick=False,
    form={"build": form_post, "size": 7_000},
    parallel={"size": 50_000, "clients": 8},
    parallel_forms={"build": form_post, "size": 20_000, "clients": 8},
    anonymous={"build": lambda node, body: (node.s3, "PUT", "/quiet/key", body, {}), "size": 100_000},
)
def bandwidth_limit_holds_for_every_upload(lab: Lab, build: Callable[[Node, bytes], Request] = signed_put, size: int = 900_000, clients: int = 1) -> None:
    node = start(lab)
    limit(node, "50KB/s")
    request, began = build(node, os.urandom(size)), time.monotonic()

    def client(_: int) -> int:
        stored = 0
        with connect(request) as link:
            while time.monotonic() - began < 6:
                response = exchange(request, link)
                assert response.ok or b"SlowDown" in response.body, response
                stored += size * response.ok
        return stored

    rate = sum(in_parallel(client, range(clients), clients)) / (time.monotonic() - began)
    assert 0 < rate < 100_000, f"the tenant stored {rate / 1000:.0f} KB/s"


@case(quick=False)
def disconnecting_does_not_avoid_the_limit(lab: Lab) -> None:
    node = start(lab)
    limit(node, "50KB/s")
    for _ in range(5):
        with connect(request := signed_put(node, bytes(900_000))) as link:
            link.request(*request[1:])
            time.sleep(0.5)
    assert node.request("HEAD", "/quiet/key").status == 404, "an upload was stored"
    assert as_quiet(node, "PUT", "/quiet/key", b"x").ok, "the abandoned uploads left a backlog"


def website(node: Node) -> Request:
    node.require("PUT", "/quiet?website", b"<WebsiteConfiguration><IndexDocument><Suffix>key</Suffix></IndexDocument></WebsiteConfiguration>")
    return node.options[node.options.index("--website-addr") + 1], "GET", "/", b"", {"host": "quiet.localhost"}


def zip_download(node: Node) -> Request:
    origin, key = {"origin": f"http://{node.http}"}, {"access_key": QUIET[0], "secret_key": QUIET[1]}
    with connect(request := (node.http, "POST", "/console/v1/session", json.dumps(key).encode(), origin)) as link:
        session = exchange(request, link)
    form = f"proof={json.loads(session.body)['proof']}&selection={json.dumps({'prefix': '', 'names': []})}"
    return node.http, "POST", "/console/v1/archives/quiet", form.encode(), origin | {"cookie": session.headers["set-cookie"].split(";")[0]}


@case(
    quick=False,
    website={"build": website},
    anonymous={"build": lambda node: (node.s3, "GET", "/quiet/key", b"", {})},
    anonymous_multi_get={"build": lambda node: (node.http, "POST", "/kv/v1/_get", b'{"keys": ["quiet/key"]}', {})},
)
def bandwidth_limit_holds_for_every_download(lab: Lab, build: Callable[[Node], Request] = zip_download) -> None:
    node, body = start(lab), os.urandom(100_000).hex().encode()
    node.require("PUT", "/quiet/key", body)
    limit(node, "50KB/s")
    request, began = build(node), time.monotonic()
    with connect(request) as link:
        response = exchange(request, link)
    assert body in response.body, response
    assert (took := time.monotonic() - began) > 2.9, f"200 KB took {took:.2f} s"


@case(quick=False, part={"as_part": True})
def bandwidth_limit_holds_for_copies(lab: Lab, as_part: bool = False) -> None:
    node, body, url = start(lab), os.urandom(32 * MIB), "/quiet/copy"
    node.require("PUT", "/quiet/large", body)
    if as_part:
        url += "?partNumber=1&uploadId=" + re.findall("<UploadId>(.*?)<", as_quiet(node, "POST", f"{url}?uploads").body.decode())[0]
    limit(node, "1MB/s")
    began = time.monotonic()
    # The client's timeout is shorter than the copy.
    response = send(node.s3, "s3", "PUT", url, b"", {"x-amz-copy-source": "/quiet/large"}, time.time(), 29, QUIET)
    assert response.ok, response
    assert (rate := len(body) / (time.monotonic() - began)) < 2e6, f"the tenant stored {rate / 1e6:.0f} MB/s"
    assert ElementTree.fromstring(response.body).findtext("{*}ETag") == f'"{hashlib.md5(body).hexdigest()}"'
    lab.within(30, "the copy is audited", lambda: ("UploadPartCopy" if as_part else "CopyObject") in node.insist("audit", "search"))


@case(quick=False)
def abandoned_copy_is_audited(lab: Lab) -> None:
    node = start(lab)
    node.require("PUT", "/quiet/large", os.urandom(4 * MIB))
    limit(node, "50KB/s")
    target, headers = sign(node.s3, "s3", "PUT", "/quiet/copy", {"x-amz-copy-source": "/quiet/large"}, time.time(), QUIET)
    with connect(request := (node.s3, "PUT", target, b"", headers)) as link:
        link.request(*request[1:])
        assert link.getresponse().status == 200
    lab.within(30, "the copy is audited", lambda: "OutcomeUnknown" in node.insist("audit", "search", "--json"))
    assert node.request("HEAD", "/quiet/copy").status == 404


@case(quick=False, transaction={"route": "_txn"}, multi_get={"route": "_get"}, delete_objects={"route": "delete"})
def each_key_of_a_batch_counts_as_a_request(lab: Lab, route: str = "_batch") -> None:
    node, keys = start(lab), [f"quiet/{number}" for number in range(60)]
    node.insist("quota", "set", "quiet", "--requests-per-second", "20")
    began = time.monotonic()

    def call() -> Response:
        if route == "delete":
            objects = "".join(f"<Object><Key>{key}</Key></Object>" for key in keys)
            return as_quiet(node, "POST", "/quiet?delete", f"<Delete>{objects}</Delete>".encode())
        document: object = {"keys": keys} if route == "_get" else {"do": [{"put": key, "value": "x"} for key in keys]}
        return send(node.http, "minikv", "POST", f"/kv/v1/{route}", json.dumps(document).encode(), {}, time.time(), 90, QUIET)

    def client(_: int) -> int:
        done = 0
        while time.monotonic() - began < 4:
            response = call()
            assert response.ok or b"SlowDown" in response.body, response
            done += len(keys) * response.ok
            time.sleep(0.1)
        return done

    rate = sum(in_parallel(client, range(4))) / (time.monotonic() - began)
    assert 0 < rate <= 25, f"the tenant got {rate:.0f} keys per second"


@case(quick=False, lowered={"before": "500MB/s"}, raised={"before": "100KB/s", "after": "500MB/s"}, removed={"before": "100KB/s", "after": "0"})
def new_bandwidth_limit_reaches_running_transfers(lab: Lab, before: str = "0", after: str = "100KB/s") -> None:
    node, size, piece = start(lab), 40 * MIB, 16 << 10
    node.require("PUT", "/quiet/large", os.urandom(size))
    limit(node, before)

    def begin(method: str, url: str, headers: dict[str, str]) -> closing[http.client.HTTPConnection]:
        link = http.client.HTTPConnection(node.s3, timeout=60)
        link.request(method, url, headers=sign(node.s3, "s3", method, url, headers, time.time(), QUIET)[1])
        return closing(link)

    def move(step: Callable[[], int]) -> int:
        moved, end = piece, time.monotonic() + 15
        while moved < size and time.monotonic() < end:
            moved += step()
        return moved

    with begin("PUT", "/quiet/new", {"content-length": str(size)}) as upload, begin("GET", "/quiet/large", {}) as download:
        upload.send(bytes(piece))
        reply = download.getresponse()
        reply.read(piece)
        limit(node, after)
        moved = in_parallel(move, [lambda: upload.sock.send(bytes(piece)), lambda: len(reply.read(piece))])
    assert all((count > 15 * MIB) == (after != "100KB/s") for count in moved), f"the upload and the download moved {moved} bytes"


@case(quick=False, slower={"rate": "100KB/s"}, limited_later={"rate": "500KB/s", "is_late": True})
def throttled_tenant_leaves_direct_writes_to_others(lab: Lab, rate: str = "2MB/s", is_late: bool = False) -> None:
    node, body = start(lab, 6), os.urandom(8 * MIB)
    count = min((os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")) >> 30, 256) + 20
    node.require("PUT", "/data/first", body)
    limit(node, "0" if is_late else rate)

    def begin(url: str) -> http.client.HTTPConnection:
        link = http.client.HTTPConnection(node.s3, timeout=300)
        link.request("PUT", url, headers=sign(node.s3, "s3", "PUT", url, {"content-length": str(len(body))}, time.time(), QUIET)[1])
        return link

    def finish(link: http.client.HTTPConnection) -> int:
        with closing(link):
            link.send(body)
            return link.getresponse().status

    def direct() -> float:
        metrics = send(node.http, "minikv", "GET", "/metrics", b"", {}, time.time(), 90).body
        return float(re.findall(rb"\nminikv_erasure_direct_\w*bytes\S* (\S+)", metrics)[0])

    links = [begin(f"/quiet/{number}") for number in range(count)]
    time.sleep(1)
    limit(node, rate)
    with ThreadPoolExecutor(count) as pool:
        statuses = pool.map(finish, links)
        time.sleep(10)
        before = direct()
        assert before < 5 * len(body), "the uploads are not throttled"
        for number in range(4):
            node.require("PUT", f"/data/{number}", body)
        written = int(direct() - before) // len(body)
        limit(node, "0")
        if written < 4:
            node.kill()
    assert written >= 4, f"{written} of 4 PUTs of another tenant went straight to the drives"
    for number, status in enumerate(statuses):
        assert status == 200 and node.require("GET", f"/quiet/{number}").body == body, f"throttled upload {number}: {status}"


@case(quick=False)
def throttled_downloads_do_not_read_far_ahead(lab: Lab) -> None:
    node = start(lab, 6)
    node.require("PUT", "/quiet/large", os.urandom(40 * MIB))
    limit(node, "100KB/s")
    node.end(crash=False)
    node.start()
    time.sleep(3)
    before = memory_mib(node, "RssAnon")
    for _ in range(2):
        Thread(target=as_quiet, args=(node, "GET", "/quiet/large"), daemon=True).start()
    time.sleep(3)
    assert (held := memory_mib(node, "RssAnon") - before) < 20, f"two downloads hold {held} MiB"
