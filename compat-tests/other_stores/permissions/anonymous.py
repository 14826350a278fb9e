"""Compares the decisions for anonymous requests under generated bucket policies."""

from collections.abc import Iterator
from random import Random

from . import generate
from .accounts import Caller, Holder
from .client import Client, Request
from .generate import Statement
from .intended import Difference

ANONYMOUS = Caller("anonymous", "request", Holder("*"))


def put_bucket_policy(servers: list[Client], bucket: str, statements: list[Statement]) -> None:
    method, body = ("PUT", generate.document(statements)) if statements else ("DELETE", b"")
    for server in servers:
        server.require(Request(method, f"/{bucket}", {"policy": ""}, body=body))


def decide(servers: list[Client], request: Request) -> list[bool]:
    return [server.accepts(request, None) for server in servers]


def shrink(servers: list[Client], bucket: str, statements: list[Statement], request: Request, decisions: list[bool]) -> list[Statement]:
    """Removes each statement that the difference does not depend on, and then restores the policy."""
    needed = statements
    for removed in reversed(statements):
        fewer = [one for one in needed if one is not removed]
        put_bucket_policy(servers, bucket, fewer)
        if decide(servers, request) == decisions:
            needed = fewer
    put_bucket_policy(servers, bucket, statements)
    return needed


def compare(random: Random, servers: list[Client], count: int) -> Iterator[bool | Difference]:
    """Yields the common decision or the difference for `count` requests under one policy. MinIO is the first of `servers`."""
    bucket = random.choice(generate.BUCKETS)
    statements = generate.bucket_policy(random, bucket)
    put_bucket_policy(servers, bucket, statements)
    for _ in range(count):
        request = generate.request(random, generate.FOLDERS, [bucket])
        theirs, ours = decisions = decide(servers, request)
        yield ours if ours == theirs else Difference(ANONYMOUS, request, ours, shrink(servers, bucket, statements, request, decisions))
    put_bucket_policy(servers, bucket, [])
