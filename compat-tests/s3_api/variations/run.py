"""Sends variations of valid S3 requests to minikv and MinIO, and compares the responses and the effects.

  PYTHONPATH=compat-tests python -m s3_api.variations.run MINIKV [--seed N] [--requests N] [--only PATTERN]

Each variation is sent once on its own. The remaining requests combine variations that changed nothing on either server.
Requires minio in PATH.
"""

import argparse
import base64
import os
import re
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from random import Random
from typing import NamedTuple

from harness import Server, free_port, start_minio

from .client import ACCESS_KEY, SECRET_KEY, Client, Request
from .fixtures import fill, summary
from .intended import INTENDED, Difference, explain
from .samples import SAMPLES, Sample
from .spellings import Change, Variation, variations

MINIO_SETTINGS = {"GOMAXPROCS": "1", "MINIO_KMS_SECRET_KEY": f"key:{base64.b64encode(bytes(32)).decode()}"}


class Outcome(NamedTuple):
    status: int
    response: str
    state: str


def start(stack: ExitStack, binary: str) -> tuple[Client, Client]:
    home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    environment = {"PATH": os.environ["PATH"], "HOME": str(home), "MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY}
    address = f"127.0.0.1:{free_port()}"
    stack.enter_context(start_minio(home / "minio", address, environment | MINIO_SETTINGS))
    minikv = Server(binary, home, "minikv", environment)
    stack.callback(minikv.kill)
    minikv.start("--data-dir", "minikv")
    servers = Client("MinIO", address), Client("minikv", minikv.s3)
    for server in servers:
        fill(server)
    return servers


def attempt(server: Client, sample: Sample, request: Request | None, random: Random | None = None) -> Outcome:
    def text(lines: list[str]) -> str:
        return " ".join(lines).replace(server.expand("$KEY"), "$KEY")

    sample.fixture.prepare(server)
    response = server.send(request, random) if request else None
    state = text(sample.fixture.observe(server, response))
    if not response:
        return Outcome(0, "", state)
    # Clients treat these two alike.
    return Outcome(200 if response.status == 204 else response.status, text(summary(response)), state)


@cache
def reference(server: Client, sample: Sample, change: Change | None = None) -> Outcome:
    return attempt(server, sample, change(sample.request) if change else sample.request)


@cache
def initial_state(server: Client, sample: Sample) -> str:
    return attempt(server, sample, None).state


def verdict(server: Client, sample: Sample, variation: Variation, outcome: Outcome) -> str:
    """See `Difference`."""
    if outcome.status >= 300 and outcome.state == initial_state(server, sample):
        return str(outcome.status)
    if outcome == reference(server, sample):
        return "same"
    return "ignored" if variation.omit and outcome == reference(server, sample, variation.omit) else "other"


class Comparison:
    def __init__(self, servers: tuple[Client, Client], random: Random) -> None:
        self.servers, self.random, self.counts = servers, random, Counter[str]()
        self.neutral: dict[Sample, list[Variation]] = {}
        self.unused = {rule for rules in INTENDED.values() for rule in rules}

    def compare(self, sample: Sample, chosen: list[Variation]) -> None:
        request, seed = sample.request, self.random.random()
        for variation in chosen:
            request = variation.apply(request)
        theirs, ours = outcomes = [attempt(server, sample, request, Random(seed)) for server in self.servers]
        if theirs == ours:
            self.counts["agreed: accepted" if ours.status < 300 else "agreed: not accepted"] += 1
            if len(chosen) == 1 and all(ours == reference(server, sample) for server in self.servers):
                self.neutral.setdefault(sample, []).extend(chosen)
            return
        verdicts = [verdict(server, sample, chosen[0], outcome) for server, outcome in zip(self.servers, outcomes, strict=True)]
        difference = Difference(sample.operation, " + ".join(one.place for one in chosen), " + ".join(one.form for one in chosen), *verdicts)
        reason = explain(difference) if len(chosen) == 1 else None
        if reason:
            name, rule = reason
            self.counts[f"intended: {name}"] += 1
            self.unused.discard(rule)
        else:
            self.counts["failed"] += 1
            print(f"FAILED  {' | '.join(difference)}\n  {request}\n  MinIO:  {theirs}\n  minikv: {ours}", flush=True)

    def combine(self) -> None:
        (sample,) = self.random.choices(list(self.neutral), [len(found) for found in self.neutral.values()])
        by_place = {one.place: one for one in self.random.choices(self.neutral[sample], k=4)}
        # A change to the whole document comes last, because the others look for plain tags.
        self.compare(sample, sorted(by_place.values(), key=lambda one: one.place == "document"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--requests", type=int, default=10_000)
    parser.add_argument("--only", default="", help="a regular expression for `OPERATION | PLACE | FORM`")
    arguments = parser.parse_args()
    manual = (Path(__file__).parents[3] / "docs/reference/s3.md").read_text()
    for name in INTENDED:
        assert f"| {name} |" in manual, f"docs/reference/s3.md does not list {name!r}"
    with ExitStack() as stack:
        comparison = Comparison(start(stack, arguments.binary), Random(arguments.seed))
        for sample in SAMPLES:
            for variation in variations(sample):
                if re.search(arguments.only, f"{sample.operation} | {variation.place} | {variation.form}"):
                    comparison.compare(sample, [variation])
        counts = comparison.counts
        print(f"{counts.total()} variations of {len({sample.operation for sample in SAMPLES})} operations")
        while counts.total() < arguments.requests and not arguments.only:
            comparison.combine()
    for outcome, count in sorted(counts.items()):
        print(f"{count:6}  {outcome}")
    print(f"{counts.total() - counts['failed']} passed, {counts['failed']} failed")
    assert arguments.only or not comparison.unused, f"these rules explain nothing: {comparison.unused}"
    sys.exit(counts["failed"] > 0)


if __name__ == "__main__":
    main()
