"""One node, and what a test needs to reach it with a client."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from faults.accidents.cases import CASES, Case, Test
from faults.accidents.client import ACCESS, SECRET
from faults.accidents.lab import Lab

from .programs import SUFFIXES, Driver
from .proxy import Proxy


class Fixture:
    def __init__(self, lab: Lab, cleanup: ExitStack) -> None:
        self.lab, self.cleanup, self.node = lab, cleanup, lab.node_with_directories(0)
        self.node.start()
        self.url = f"http://{self.node.http}"
        self.variables = {"PATH": lab.environment["PATH"], "AWS_ACCESS_KEY_ID": ACCESS, "AWS_SECRET_ACCESS_KEY": SECRET, "MINIKV_HTTP_ENDPOINT": self.url}

    def proxy(self) -> Proxy:
        return Proxy(self.cleanup, self.node.port + 1)

    def client(self, language: str, *endpoints: str, **options: object) -> Driver:
        driver = Driver(self.cleanup, self.lab.home, language, self.variables)
        driver("connect", endpoints=endpoints, **options)
        return driver

    def fill(self, keys: list[str]) -> None:
        for start in range(0, len(keys), 1000):
            writes = [{"put": key, "value": ""} for key in keys[start : start + 1000]]
            self.node.require("POST", "/kv/v1/_batch", json.dumps({"do": writes}).encode())

    def exists(self, key: str) -> bool:
        status = self.node.retry("GET", f"/kv/v1/{key}").status
        assert status in (200, 404), status
        return status == 200


@contextmanager
def open_fixture(binary: str) -> Iterator[Fixture]:
    with Lab(binary) as lab, ExitStack() as cleanup:
        yield Fixture(lab, cleanup)


def with_each_client(test: Test) -> Test:
    """Declares a test that takes a `Fixture` and a language."""
    CASES.extend(Case(test, language, {"language": language}) for language in SUFFIXES)
    return test
