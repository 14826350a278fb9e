"""Compares the events that minikv and MinIO stream for the same random requests.

  PYTHONPATH=compat-tests python -m other_stores.events.run MINIKV [--seed N] [--operations N]

One listener gets every event, and its records are compared field by field. Others have random
filters, and must get the same events on both stores. Requires boto3, and minio in PATH.
"""

import argparse
import os
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from harness import poll, until

from .operations import BUCKETS, Generator, Side
from .stores import Store, Subscription

CREATED = "*", "Put", "Post", "Copy", "CompleteMultipartUpload", "PutTagging", "DeleteTagging", "PutRetention", "PutLegalHold"
EVENTS = [*(f"s3:ObjectCreated:{name}" for name in CREATED), *(f"s3:ObjectRemoved:{name}" for name in ("*", "Delete", "DeleteMarkerCreated"))]
PREFIXES = "", "", "*", "in/", "in/*", "*in/", "*/deep/", "i?/", "star*"
SUFFIXES = "", "", "*", ".jpg", "*.jpg", "a*g", ".???"
EVERYTHING = Subscription("", ("s3:ObjectCreated:*", "s3:ObjectRemoved:*"))
FILTERED_LISTENERS = 40
EXPIRY = "Internal: [ILM-Expiry]"


class Difference(NamedTuple):
    operation: str
    field: str
    theirs: Any
    ours: Any


# Each name is from the table in docs/reference/minio.md.
INTENDED: dict[str, Callable[[Difference], bool]] = {
    "`sequencer`": lambda it: it.field == "s3.object.sequencer",
    "`responseElements`": lambda it: it.field.startswith("responseElements.") or (it.field.endswith(("awsRegion", ".region")) and not it.theirs),
    "Removing a delete marker": lambda it: it.operation == "delete marker" and it.field == "eventName",
    "An empty object": lambda it: it.field == "s3.object.size" and (it.theirs, it.ours) == (None, 0),
    "A form upload": lambda it: it.operation == "form" and it.field.endswith("principalId") and not it.theirs,
    "An expiration names no host": lambda it: it.operation == "expiry" and it.field.startswith(("requestParameters.", "source.host")) and it.ours == "",
    "`versionId`": lambda it: it.field == "s3.object.versionId" and (it.theirs, it.ours) == (None, "null"),
    "A copy of a multipart": lambda it: it.field == "s3.object.eTag" and it.operation != "upload" and "-" in it.ours and "-" not in it.theirs,
}


def fields(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from fields(inner, f"{path}.{name}".lstrip("."))
    elif path != "eventTime":
        yield path, value


class Comparison:
    def __init__(self, stack: ExitStack, binary: str, random: Random) -> None:
        self.sides, self.counts = [Side(Store(stack, None)), Side(Store(stack, binary))], Counter[str]()
        # The operation of each user agent.
        self.operations = {EXPIRY: "expiry"}
        for side in self.sides:
            side.create_buckets()
        subscriptions = [EVERYTHING]
        for _ in range(FILTERED_LISTENERS):
            events = tuple(random.sample(EVENTS, random.randint(1, 5)))
            subscriptions.append(Subscription(random.choice(["", "", *BUCKETS]), events, random.choice(PREFIXES), random.choice(SUFFIXES)))
        self.streams = {one: [side.store.listen(one) for side in self.sides] for one in subscriptions}

    def fail(self, what: object) -> None:
        self.counts["failed"] += 1
        print(f"FAILED  {what}", flush=True)

    def step(self, agent: str, run: Callable[[Side], object]) -> None:
        """Runs an operation that has one event, and compares its records."""
        records, name = [], self.operations[agent]
        for side, stream in zip(self.sides, self.streams[EVERYTHING], strict=True):
            side.store.agent, count = agent, len(stream)
            known = {version for versions in side.versions.values() for version in versions}
            run(side)
            record = dict(fields(until(f"{side.store.name} reports {name}", partial(stream.__getitem__, slice(count, None)), 120, 0.002)[0]))
            if record.get("s3.object.versionId") in known.union(*side.versions.values()):
                record["s3.object.versionId"] = "from a response"
            records.append(record)
        theirs, ours = records
        self.counts[f"events of {name}"] += 1
        for field in sorted(theirs.keys() | ours.keys()):
            if theirs.get(field) != ours.get(field):
                difference = Difference(name, field, theirs.get(field), ours.get(field))
                if not any(applies(difference) for applies in INTENDED.values()):
                    self.fail(f"{ours['s3.bucket.name']}: {difference}")

    def compare_filters(self) -> None:
        def heard(stream: list[Any]) -> Counter[tuple[str, str]]:
            events = ((record["source"]["userAgent"], record["eventName"]) for record in list(stream))
            return Counter(event for event in events if self.operations.get(event[0]) != "delete marker")

        def agree(streams: list[list[Any]]) -> bool:
            return heard(streams[0]) == heard(streams[1])

        poll(lambda: all(map(agree, self.streams.values())), 20)
        for subscription, streams in self.streams.items():
            theirs, ours = map(heard, streams)
            self.counts["listeners with events" if theirs else "listeners without events"] += 1
            if theirs != ours:
                self.fail(f"{subscription}: only MinIO sends {list(theirs - ours)[:3]}, only minikv {list(ours - theirs)[:3]}")


def expire(side: Side) -> None:
    rule = {"Status": "Enabled", "Filter": {"Prefix": "in/old"}, "Expiration": {"Date": "2020-01-01"}}
    side.store.s3.put_bucket_lifecycle_configuration(Bucket="plain", LifecycleConfiguration={"Rules": [rule]})
    # A listing makes MinIO apply its rules.
    side.store.keys("plain")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--operations", type=int, default=300)
    arguments = parser.parse_args()
    manual = (Path(__file__).parents[3] / "docs/reference/minio.md").read_text()
    for name in INTENDED:
        assert name in manual, f"docs/reference/minio.md does not list {name!r}"
    with ExitStack() as stack:
        random = Random(arguments.seed)
        comparison, generator = Comparison(stack, arguments.binary, random), Generator(random)
        for number in range(arguments.operations):
            operation, agent = generator.next(), f"request/{number}"
            comparison.operations[agent] = operation.name
            comparison.step(agent, operation.run)
        comparison.operations["last"] = "put"
        comparison.step("last", lambda side: side.store.s3.put_object(Bucket="plain", Key="in/old.jpg", Body=b"x", ContentType="image/jpeg"))
        comparison.step(EXPIRY, expire)
        comparison.compare_filters()
    counts = comparison.counts
    for outcome, count in sorted(counts.items()):
        print(f"{count:6}  {outcome}")
    assert counts["listeners with events"] > FILTERED_LISTENERS / 2, "too few filters have matched anything"
    print(f"{counts.total() - counts['failed']} compared, {counts['failed']} failed")
    sys.exit(counts["failed"] > 0)


if __name__ == "__main__":
    main()
