"""A wrong clock deletes nothing, and has no effect after its correction."""

import subprocess
import time
from datetime import datetime
from email.utils import parsedate_to_datetime

from .cases import case
from .lab import Lab
from .node import CLOCK_DELAY, DAY, YEAR, Node, start_all
from .objects import Objects, create_bucket, in_parallel, set_lifecycle

# Longer than the interval between two lifecycle scans.
EXPIRY_SECONDS = 75


def write_expiring_objects(node: Node, days: int) -> Objects:
    """40 each of locked noncurrent versions, objects under a lifecycle rule, and keys with a TTL."""
    create_bucket(node, "locked", retention_days=days)
    create_bucket(node, "ttl")
    for bucket in "data", "locked":
        set_lifecycle(node, bucket, days)
    objects = Objects()
    objects.write(node, 40, bucket="locked")
    in_parallel(lambda url: node.require("PUT", url.partition("?")[0], b"newer"), objects.contents)
    objects.write(node, 40)
    for number in range(40):
        node.require("PUT", f"/kv/v1/ttl/{number}?ttl={days}d", b"value")
        objects.contents[f"/ttl/{number}"] = b"value"
    return objects


@case(
    crash={"crash": True},
    weeks_ahead={"offset": 40 * DAY, "days": 30},
    behind={"offset": -10 * YEAR},
    one_node={"count": 1},
    five_nodes={"count": 5},
)
def start_with_a_wrong_clock_deletes_nothing(lab: Lab, count: int = 3, offset: int = 10 * YEAR, days: int = 365, crash: bool = False) -> None:
    """Only a bare majority returns from an outage, so the correct clocks are not a majority."""
    lab.use_fake_clocks()
    nodes = lab.cluster(count)
    early, late = nodes[: count // 2 + 1], nodes[count // 2 + 1 :]
    objects = write_expiring_objects(early[-1], days)
    in_parallel(lambda node: node.end(crash), nodes, count)

    nodes[0].set_clock(offset)
    in_parallel(Node.launch, early)
    in_parallel(lambda node: node.becomes_ready(20), early)
    early[-1].run("rebalance", "--yes")  # Offers leadership to the wrong node, and may be rejected.
    time.sleep(EXPIRY_SECONDS)

    nodes[0].set_clock(0)
    time.sleep(CLOCK_DELAY)
    start_all(late, 60 * lab.patience)
    early[-1].wait_until_ready(60 * lab.patience)
    objects.check(early[-1], retry_seconds=60)


@case(quick=False, one_node={"count": 1, "offset": 6 * DAY})
def start_with_all_clocks_ahead_deletes_nothing_until_confirmed(lab: Lab, count: int = 3, offset: int = 10 * YEAR) -> None:
    lab.use_fake_clocks()
    nodes = lab.cluster(count)
    objects = write_expiring_objects(nodes[0], 3)
    in_parallel(Node.stop, nodes, count)
    for node in nodes:
        node.set_clock(offset)
    start_all(nodes, 45 * lab.patience)
    time.sleep(EXPIRY_SECONDS)
    objects.check(nodes[0], retry_seconds=60)

    assert b"minikv clock confirm" in nodes[0].require("GET", "/admin/v1/clock").body
    now_ms = int((time.time() + offset) * 1000)
    nodes[-1].require("POST", f"/admin/v1/clock/confirm?time_ms={now_ms}")
    lab.within(2 * EXPIRY_SECONDS, "everything expires", lambda: all(nodes[0].request("HEAD", url).status == 404 for url in objects.contents))


@case(quick=False)
def backup_keeps_the_floor_of_its_store(lab: Lab) -> None:
    """The clock is ahead during the backup, the restore and the start."""
    lab.use_fake_clocks()
    node, restored = lab.cluster(1)[0], lab.node()
    node.stop()
    for one in node, restored:
        one.set_clock(6 * DAY)
    node.start()
    vault = str(node.root / "backup")
    node.command("backup", vault)
    restored.options = ["--data-dir", str(restored.root / "data")]
    subprocess.run([lab.binary, "restore", vault, *restored.options], env=restored.environment, check=True, capture_output=True)
    restored.start()
    assert restored.report("clock")["floor_ms"] < (time.time() + 600) * 1000


@case(behind={"offset": -10 * YEAR}, three_nodes={"count": 3})
def clock_jump_deletes_nothing(lab: Lab, count: int = 1, offset: int = 10 * YEAR) -> None:
    """Objects that are written while the clock is behind must not look old after the correction."""
    lab.use_fake_clocks()
    nodes = lab.cluster(count)
    objects = write_expiring_objects(nodes[-1], 365)
    nodes[0].set_clock(offset)
    time.sleep(CLOCK_DELAY)
    objects.write(nodes[-1], 40)
    time.sleep(EXPIRY_SECONDS if offset > 0 else 2)
    nodes[0].set_clock(0)
    time.sleep(CLOCK_DELAY if offset > 0 else EXPIRY_SECONDS)
    objects.check(nodes[-1], retry_seconds=60)


@case(behind={"offset": -10 * YEAR}, crash={"crash": True}, one_node={"count": 1}, five_nodes={"count": 5})
def writes_after_a_correction_get_the_true_time(lab: Lab, count: int = 3, offset: int = 10 * YEAR, crash: bool = False) -> None:
    lab.use_fake_clocks()
    nodes = lab.cluster(count)
    wrong, other = nodes[0], nodes[1 % count]
    create_bucket(other, "locked", retention_days=1)
    urls = [f"/locked/{number}" for number in range(24)]
    # Each start is a chance for the wrong node to win elections, above all in a bare majority. The writes may be rejected.
    for early in [count] * 5 + [count // 2 + 1] * 2:
        in_parallel(lambda node: node.end(crash), nodes, count)
        wrong.set_clock(offset)
        in_parallel(Node.launch, nodes[:early], count)
        other.becomes_ready(60)
        in_parallel(lambda url: other.request("PUT", url, b"before"), urls, len(urls))
        in_parallel(Node.launch, nodes[early:])
        lab.within(60, "all nodes listen", lambda: all(node.request("GET", "/admin/v1/status").status for node in nodes))
    wrong.set_clock(0)
    time.sleep(10)

    for url in [f"{url}-new" for url in urls] + urls:
        other.require("PUT", url, b"after")
        headers = other.require("HEAD", url).headers
        modified, retained = parsedate_to_datetime(headers["last-modified"]), datetime.fromisoformat(headers["x-amz-object-lock-retain-until-date"])
        assert abs(modified.timestamp() - time.time()) < 540, f"{url} was last modified at {modified}"
        assert abs(retained.timestamp() - time.time() - DAY) < 540, f"{url} has one day of retention, but is locked until {retained}"


@case(storage_node={"gateway": False}, behind={"offset": -10 * YEAR})
def node_accepts_joins_after_a_correction(lab: Lab, offset: int = 10 * YEAR, gateway: bool = True) -> None:
    """A certificate that the node issued to itself at the wrong time would be invalid."""
    lab.use_fake_clocks()
    node = lab.cluster(3)[0]
    node.stop()
    node.set_clock(offset)
    node.launch()
    node.becomes_ready(20)
    time.sleep(8)
    node.set_clock(0)
    time.sleep(10)

    def joins() -> bool:
        time.sleep(5)
        new, role = (lab.node(), ["--role", "gateway"]) if gateway else (lab.member(), [])
        new.launch(node.invitation(*role), *role)
        return new.becomes_ready(20 * lab.patience)

    lab.within(20, "a new server joins", joins)


@case(years={"downtime": 3 * YEAR}, clean_stop={"crash": False}, one_node={"count": 1}, five_nodes={"count": 5})
def new_store_starts_after_months_without_power(lab: Lab, count: int = 3, downtime: int = 100 * DAY, crash: bool = True) -> None:
    lab.use_fake_clocks()
    nodes, objects = lab.cluster(count), Objects()
    objects.write(nodes[0], 40)
    in_parallel(lambda node: node.end(crash), nodes, count)
    for node in nodes:
        node.set_clock(downtime)
    start_all(nodes, 45 * lab.patience)
    objects.write(nodes[0], 10)
    objects.check(*nodes, retry_seconds=60)
