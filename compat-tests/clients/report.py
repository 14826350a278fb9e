"""Prints docs/reference/compat.md, the summary of a full run; `compat-tests/run.sh --full` calls it.

    report.py RESULTS VERSIONS

RESULTS has one line per check: client, scheme, check, "ok" or "FAIL", reason. VERSIONS has one line per client: its
name and its version output. Fields are separated by tabs.
"""

import pathlib
import re
import sys
from typing import NamedTuple

SCHEMES = ("http", "https")

# What the results do not show: untested cases and required client settings. Failed checks appear in the results instead.
KNOWN_GAPS = """\
| Gap | Reason |
|---|---|
| boto3 is not tested with CRC32C or CRC64NVME. | These require the `awscrt` package. aws-sdk-rust is tested with all five checksums. |
| AWS CLI 2 is tested only in Debian's version, which predates AWS's new default checksums. | Newer versions are not on PyPI. aws-cli and boto3 use the new defaults. |
| DuckDB, PyArrow, Spark, Delta Lake, Terraform, Litestream, Loki and Velero are not tested. | `install.sh` does not install them. `minikv client-config` prints their settings. |
"""

RUNNING = """\
```sh
cargo build --release
compat-tests/install.sh --full     # install pinned client versions into ~/.cache/minikv-compat
compat-tests/run.sh --full         # all clients; writes this page, and each result to compat-tests/results.tsv
compat-tests/run.sh                # aws-cli, boto3, rclone, mc and grpcio, as .ci/run does
compat-tests/run.sh restic         # one client; SCHEME=http or SCHEME=https for one scheme
compat-tests/run.sh --user boto3   # as an ordinary user with the policy readwrite, instead of root
```
"""


class Row(NamedTuple):
    """The result of one check."""

    client: str
    scheme: str
    promise: str
    outcome: str
    reason: str


def fields(path: str, count: int) -> list[list[str]]:
    """Splits each line of a table into `count` fields. The last field may contain tabs."""
    lines = pathlib.Path(path).read_text(encoding="utf-8").split("\n")
    return [line.split("\t", count - 1) for line in lines if line]


def version(said: str) -> str:
    """Returns the version number in a client's version output, or the whole output if it has none."""
    number = re.search(r"(?<![\w.])v?\d+(\.\d+)+[^\s,)]*", said)
    return number.group() if number else said


def passed(rows: list[Row], client: str, scheme: str) -> str:
    outcomes = [row.outcome for row in rows if (row.client, row.scheme) == (client, scheme)]
    return f"{outcomes.count('ok')} of {len(outcomes)}" if outcomes else "not tested"


def page(rows: list[Row], versions: dict[str, str]) -> str:
    promises = len({(row.client, row.promise) for row in rows})
    lines = [
        "# Client compatibility",
        "",
        "`compat-tests/clients/report.py` generates this page.",
        "",
        f"{len(versions)} clients run {promises} checks with their default settings and checksums.",
        "Checks passed:",
        "",
        "| Client | Version | HTTP | HTTPS |",
        "|---|---|---|---|",
    ]
    for client, said in versions.items():
        cells = [client, version(said), *(passed(rows, client, scheme) for scheme in SCHEMES)]
        lines.append(f"| {' | '.join(cells)} |")
    failures = [row for row in rows if row.outcome != "ok"]
    if failures:
        lines += ["", "## Failures", ""]
        lines += [f"* {row.client} over {row.scheme}: {row.promise}: {row.reason}" for row in failures]
    lines += ["", "## Known gaps", "", KNOWN_GAPS, "[s3.md](s3.md) covers each operation and header.", "", "## Running the tests", "", RUNNING]
    return "\n".join(lines)


def main(results: str, versions: str) -> None:
    rows = [Row(*row) for row in fields(results, 5)]
    said = {client: words for client, words in fields(versions, 2)}
    print(page(rows, said), end="")


if __name__ == "__main__":
    main(*sys.argv[1:])
