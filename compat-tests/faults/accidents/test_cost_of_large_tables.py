"""A request about one tenant, user or bucket does not pay for the others, and still sees every change."""

import json
import re
import time
from typing import Any
from urllib.parse import quote

from .cases import case
from .client import ROOT, Response, send
from .cost import cost_ms, stays_level
from .lab import Lab, form_store
from .node import Node
from .objects import in_parallel
from .tenants import add_gateway

ANN = "ann-access-key", "ann-secret-key"


def admin(node: Node, method: str, path: str, /, **fields: object) -> Any:
    return json.loads(node.require(method, f"/admin/v1/{path}", json.dumps(fields).encode() if fields else b"").body)


def call(node: Node, user: tuple[str, str], method: str, url: str, status: int = 200) -> Response:
    address, service = (node.http, "minikv") if url.startswith("/admin/") else (node.s3, "s3")
    response = send(address, service, method, url, b"", {}, time.time(), 90, user)
    assert response.status == status, f"{method} {url} on {node}: {response}"
    return response


def start(lab: Lab, gateway: bool = False, own_names: bool = False) -> tuple[Node, Node]:
    """A node with the tenant `small`, which `ANN` administers, and the server that clients use."""
    node = lab.member() if gateway else lab.node()
    node.options = node.options or ["--data-dir", str(node.root / "data"), "--fsync", "never"]
    form_store(node)
    admin(node, "POST", "tenants", name="small", own_names=own_names)
    admin(node, "POST", "users", name="ann", tenant="small", policies=["tenant-admin"])
    admin(node, "POST", "access-keys", user="ann", tenant="small", access_key=ANN[0], secret_key=ANN[1])
    call(node, ANN, "PUT", "/only")
    return node, add_gateway(lab, node) if gateway else node


@case(
    quick=False,
    list_buckets={"url": "/", "user": ANN, "sizes": (100, 3_000)},
    gateway={"url": "/", "user": ANN, "gateway": True},
    usage={"url": "/admin/v1/usage", "user": ANN},
)
def a_read_does_not_depend_on_other_buckets(
    lab: Lab, url: str = "/admin/v1/quotas/buckets/data", user: tuple[str, str] = ROOT, sizes: tuple[int, int] = (200, 2_000), gateway: bool = False
) -> None:
    node, front = start(lab, gateway)

    def measure(numbers: range) -> float:
        in_parallel(lambda number: node.require("PUT", f"/other-{number}"), numbers, 32)
        return cost_ms(node, lambda: call(front, user, "GET", url), 21)

    stays_level("buckets", "ms", sizes, measure)


@case(quick=False)
def deleting_a_user_does_not_depend_on_the_keys_of_others(lab: Lab) -> None:
    node, _ = start(lab)
    admin(node, "POST", "users", name="ci")

    def measure(numbers: range) -> float:
        for _ in numbers:
            admin(node, "POST", "access-keys", user="ci")
        return cost_ms(node, lambda: (admin(node, "POST", "users", name="guest"), admin(node, "DELETE", "users/guest")))

    stays_level("keys", "ms", (100, 2_000), measure)


@case(quick=False, root={"user": ROOT, "ratio": 15})
def listing_tenants_costs_no_more_than_its_response(lab: Lab, user: tuple[str, str] = ANN, ratio: float = 2.5) -> None:
    node, _ = start(lab)

    def measure(numbers: range) -> float:
        names = [f"other-{number}" for number in numbers]
        admin(node, "POST", "state", tenants=[{"name": name} for name in names], users=[{"name": "app", "tenant": name} for name in names])
        return cost_ms(node, lambda: call(node, user, "GET", "/admin/v1/tenants"))

    stays_level("tenants", "ms", (500, 5_000), measure, ratio)


@case(shared_names={"own_names": False})
def listings_follow_changes_on_a_node_and_its_gateway(lab: Lab, own_names: bool = True) -> None:
    node, gateway = start(lab, gateway=True, own_names=own_names)

    def buckets(server: Node, query: str, token: str = "") -> list[str]:
        page = call(server, ANN, "GET", f"/?{query}{token}").body.decode()
        tokens = [f"&continuation-token={quote(token)}" for token in re.findall("<ContinuationToken>(.*?)<", page)]
        return re.findall("<Name>(.*?)<", page) + (buckets(server, query, tokens[0]) if tokens else [])

    # The first round builds the indexes.
    for round_ in range(3):
        key, names = (f"key-{round_}", ANN[1]), [f"new-{round_}-{number}" for number in range(3)]
        admin(node, "POST", "state", groups=[{"name": "team", "tenant": "small"}], users=[{"name": "bob", "tenant": "small", "groups": ["team"]}])
        admin(node, "POST", "access-keys", user="bob", tenant="small", access_key=key[0], secret_key=key[1])
        for name in names:
            call(node, ANN, "PUT", f"/{name}")
        for server in gateway, node:
            assert buckets(server, "max-buckets=2") == [*names, "only"]
            assert buckets(server, "max-buckets=1&prefix=new") == names
            assert [line["access_key"] for line in admin(server, "GET", "access-keys?user=bob")["access_keys"]] == [key[0]]
            assert admin(server, "GET", "groups?tenant=small")["groups"][0]["members"] == ["bob"]
            assert json.loads(call(server, ANN, "GET", "/admin/v1/quotas/buckets/only").body)["name"] == "only"
            call(server, ANN, "GET", "/admin/v1/quotas/buckets/data", 404)
            call(server, ANN, "GET", "/admin/v1/usage/history?tenant=default", 404)
            call(server, key, "GET", "/admin/v1/whoami")
        call(node, ANN, "DELETE", "/admin/v1/groups/team", 409)
        call(node, ANN, "DELETE", "/admin/v1/users/bob")
        call(node, ANN, "DELETE", "/admin/v1/groups/team")
        for name in names:
            call(node, ANN, "DELETE", f"/{name}", 204)
        for server in gateway, node:
            call(server, key, "GET", "/admin/v1/whoami", 403)
            assert [line["user"] for line in admin(server, "GET", "access-keys?tenant=small")["access_keys"]] == ["ann"]
