"""metrics.py BIN: starts a server and parses each of its metrics routes, in both formats, with Prometheus' own Python client."""

import math
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterable
from pathlib import Path

from prometheus_client import parser as text_parser
from prometheus_client.metrics_core import Metric
from prometheus_client.openmetrics import parser as openmetrics_parser

from harness import OPENER, Server

MINIO_ROUTES = ["/minio/v2/metrics/cluster", "/minio/v2/metrics/node", "/minio/metrics/v3/api/requests", "/minio/prometheus/metrics"]
OPENMETRICS = "application/openmetrics-text"


def scrape(url: str, media_type: str) -> list[Metric]:
    with OPENER.open(urllib.request.Request(url, headers={"Accept": media_type}), timeout=30) as response:
        assert response.headers.get_content_type() == media_type, f"{url}: {response.headers['Content-Type']}"
        text = response.read().decode()
    parser = openmetrics_parser if media_type == OPENMETRICS else text_parser
    families: Iterable[Metric] = parser.text_string_to_metric_families(text)
    return list(families)


def check(families: list[Metric]) -> None:
    """Checks what the parser of the older text format tolerates, and that the scrape is complete."""
    series = [(sample.name, *sorted(sample.labels.items())) for family in families for sample in family.samples]
    assert len(series) == len(set(series)), "a series appears twice"
    for family in families:
        assert family.type not in ("unknown", "untyped"), f"{family.name} has no type"
        for count in (sample for sample in family.samples if family.type == "histogram" and sample.name.endswith("_count")):
            infinite = [sample.value for sample in family.samples if sample.labels == {**count.labels, "le": "+Inf"}]
            assert infinite == [count.value], f"{family.name}{count.labels}: the +Inf bucket is {infinite}, the count {count.value}"
        assert all(math.isfinite(sample.value) for sample in family.samples), family.name
    names = {name for name, *_ in series}
    for name in ("minikv_fsync_duration_seconds_bucket", "minikv_s3_request_duration_seconds_bucket", "minikv_tenant_limit_bytes"):
        assert name in names, f"{name} is missing"


def main() -> None:
    binary = str(Path(sys.argv[1]).resolve())
    with tempfile.TemporaryDirectory() as directory:
        data = ["--data-dir", f"{directory}/data"]
        server = Server(binary, Path(directory), "minikv", {})
        server.start(*data)
        try:
            # Labelled families have samples only after some activity.
            for command in (["put", "hello"], ["quota", "set", "default", "--bytes", "1000000"]):
                subprocess.run([binary, *command, *data], input=b"hello", stdout=subprocess.DEVNULL, check=True)
            urls = [f"http://{server.http}/metrics", *(f"http://{server.s3}{route}" for route in MINIO_ROUTES)]
            for url in urls:
                for media_type in (OPENMETRICS, "text/plain"):
                    check(scrape(url, media_type))
        finally:
            server.kill()
    print(f"{2 * len(urls)} passed, 0 failed: the metrics")


main()
