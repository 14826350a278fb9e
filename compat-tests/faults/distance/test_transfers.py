"""A link that moves data makes transfers slow, but does not make them fail or send the same bytes again."""

import time

from faults.accidents.cases import case
from faults.accidents.disk import KIB, MIB
from harness import poll, until

from .lab import Lab
from .load import failures, put_at_once, require_success
from .scenarios import change_links


def uploads_succeed(lab: Lab, mbit: float, count: int = 10, size: int = 8 * MIB, drives: int = 0, loss: float = 0) -> None:
    """The AWS CLI and boto3 send ten parts of 8 MiB at once."""
    node = lab.cluster(drives)[0]
    assert not failures(put_at_once(node.client, count, size)), "setup: uploads fail on a fast link"
    poll(lambda: not node.missing_copies(), 20)
    change_links(lab, 40, mbit, loss)
    before = lab.network.carried()
    failed = failures(put_at_once(node.client, count, size))
    assert not failed, f"{len(failed)} of {count} uploads failed while the links carried {(lab.network.carried() - before) / 1e6:.0f} MB: {failed[0]}"


@case()
def uploads_succeed_on_a_narrow_link(lab: Lab) -> None:
    uploads_succeed(lab, mbit=16)


@case()
def uploads_to_drives_succeed_on_a_narrow_link(lab: Lab) -> None:
    uploads_succeed(lab, mbit=20, drives=2)


@case()
def one_upload_succeeds_on_a_lossy_link(lab: Lab) -> None:
    """Plain TCP carries about 0.35 MB/s here."""
    uploads_succeed(lab, mbit=100, count=1, size=12 * MIB, loss=0.01)


@case()
def download_from_drives_succeeds_on_a_lossy_link(lab: Lab, size: int = 12 * MIB) -> None:
    """All drives work, so less than the object has to cross the links."""
    client = lab.cluster(drives=2)[0].client
    (key,) = client.fill("k", 1, size)
    (control,) = require_success([client.get(key)])
    change_links(lab, 40, 100, loss=0.01)
    before = lab.network.carried()
    reply = client.get(key)
    carried = (lab.network.carried() - before) / size
    assert reply.body == control.body, f"the download failed after the links carried {carried:.1f} times its size: {reply}"
    assert carried < 1.5, f"the links carried {carried:.1f} times the object's size"


@case()
def many_small_uploads_succeed_without_waste_on_a_narrow_link(lab: Lab, count: int = 100, size: int = 60 * KIB) -> None:
    """Objects of this size travel in the Raft log: to the leader, unless that is the client's node, and from there to both followers."""
    nodes = lab.cluster()
    node = nodes[0]
    assert not failures(put_at_once(node.client, count, size)), "setup: uploads fail on a fast link"
    change_links(lab, 40, 10)
    # Keys are spread evenly over all groups but group 0.
    leaders = node.leaders()[1:]
    forwarded_share = 1 - leaders.count(node.id) / len(leaders)
    necessary = count * size * (2 + forwarded_share)

    before = lab.network.carried()
    require_success(put_at_once(node.client, count, size))
    # A response needs only a majority. The third replicas count too, and so do duplicates that are still queued.
    goal = max(each.metric("raft_applied_index") for each in nodes)
    until("all replicas have caught up", lambda: all(each.metric("raft_applied_index") >= goal for each in nodes), 60, interval=1)
    time.sleep(3)
    carried = lab.network.carried() - before
    assert carried <= 1.3 * necessary, f"the links carried {carried / 1e6:.1f} MB, {carried / necessary:.2f} times the necessary {necessary / 1e6:.1f} MB"
