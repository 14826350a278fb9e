"""A backup, and the store that is restored from it, hold each live value once."""

import json
import os
from pathlib import Path

from .cases import case
from .disk import execute
from .lab import Lab
from .node import Node
from .objects import in_parallel
from .versions import enable_versioning

# A backup may include a usage record, which the server writes in the background even without an audit trail.
USAGE_BYTES = 199


def write(node: Node, route: str, writes: list[dict[str, str]]) -> None:
    step = 1000 if route == "_batch" else 64
    for at in range(0, len(writes), step):
        node.require("POST", f"/kv/v1/{route}", json.dumps({"do": writes[at : at + step]}).encode())


def size_of(folder: Path, pattern: str) -> int:
    return sum(path.stat().st_size for path in folder.rglob(pattern) if path.is_file())


@case(
    quick=False,
    transactions={"route": "_txn", "count": 2000},
    concurrent_puts={"route": "", "count": 2000},
    few_live={"live": 50},
    onto_drives={"drives": 3, "count": 2000},
)
def backup_copies_each_small_value_once(lab: Lab, route: str = "_batch", count: int = 10_000, live: int = 1, drives: int = 0) -> None:
    """One value in `live` is kept."""
    lab.environment["MINIKV_AUDIT"] = "false"
    if not route:
        lab.environment["MINIKV_GROUPS"] = "1"
    # PUTs share entries only in a cluster.
    node, copy, vault = lab.cluster(1 if route else 3)[0], lab.node(), lab.home / "vault"
    values = {f"data/{number}": os.urandom(100).hex() for number in range(count)}
    if route:
        write(node, route, [{"put": key, "value": value} for key, value in values.items()])
    else:
        in_parallel(lambda key: node.require("PUT", f"/{key}", values[key].encode()), values, 48)
    kept = list(values)[::live]
    write(node, "_batch", [{"delete": key} for key in values.keys() - kept])
    node.insist("backup", str(vault), seconds=0)
    assert 0 <= size_of(vault, "*.pack") - 200 * len(kept) <= USAGE_BYTES, f"{200 * len(kept)} bytes of values take {size_of(vault, '*.pack')}"
    assert size_of(vault, "*") < 4 * 200 * len(kept), size_of(vault, "*")

    # Two versions share one value.
    enable_versioning(node, "data")
    node.require("PUT", "/data/0", headers={"x-amz-copy-source": "/data/0", "x-amz-metadata-directive": "REPLACE"})
    node.insist("backup", str(vault), "--keep", "1", seconds=0)
    assert size_of(vault, "*.pack") <= 200 * (len(kept) + 1) + 2 * USAGE_BYTES, "the second backup is not incremental"
    node.insist("backup", str(vault), "--verify", seconds=0)

    copy.options = ["--data-dir", str(copy.root / "data")]
    if drives:
        copy.options += ["--drives", ",".join(str(copy.root / f"drive-{number}") for number in range(drives))]
    execute(lab.binary, "restore", vault, *copy.options)
    copy.start()
    copy.require("DELETE", "/data/0?versionId=null")
    copy.require("PUT", "/data/new", b"new")
    copy.kill()
    copy.start()
    copy.insist("verify", "--deep", seconds=0)
    for key in kept[:: len(kept) // 200]:
        assert copy.require("GET", f"/{key}").body.decode() == values[key]
