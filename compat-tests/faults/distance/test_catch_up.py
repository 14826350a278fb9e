"""A node that returns over a narrow link catches up, and the status names it until then."""

import time

from faults.accidents.cases import case
from faults.accidents.disk import KIB, MIB
from harness import poll, until

from .lab import Lab


class Return:
    """The node `late` has missed some writes, and has just started again behind a narrow link. `other` has stayed."""

    def __init__(self, lab: Lab, count: int, size: int, mbit: float, rtt_ms: float) -> None:
        _, self.other, self.late = lab.cluster()
        assert not self.other.summary_names(self.late), f"setup: {self.other.summary()}"
        self.late.stop()
        self.other.client.fill("k", count, size)
        self.goal = self.other.metric("raft_applied_index")
        lab.network.set_distance(self.late.host, rtt_ms)
        self.late.host.set_link(mbit)
        self.late.launch()
        until("the node has started", lambda: self.late.admin.request("GET", "/metrics").ok, 60)

    def lacking(self) -> int:
        """The log entries and copies that the late node still needs."""
        return max(int(self.goal - self.late.metric("raft_applied_index")), 0) + self.other.missing_copies()


def catches_up(lab: Lab, count: int, size: int, mbit: float) -> None:
    """No client is active. The node gets two and a half times as long as the link needs."""
    returned = Return(lab, count, size, mbit, rtt_ms=40)
    seconds = 15 + 2.5 * count * size * 8 / mbit / 1e6
    if poll(lambda: not returned.lacking(), seconds, 2):
        return
    lacking, received = returned.lacking(), returned.late.host.received()
    returned.late.host.set_link(0)
    assert poll(lambda: not returned.lacking(), 40, 1), "setup: the node does not catch up on a fast link either"
    raise AssertionError(
        f"after {seconds:.0f} s, the node has received {received / 1e6:.0f} MB for a backlog of {count * size / 1e6:.0f} MB, "
        f"and still lacks {lacking} entries or copies"
    )


@case()
def returning_node_catches_up_on_a_narrow_link(lab: Lab) -> None:
    catches_up(lab, count=600, size=60 * KIB, mbit=20)


@case()
def returning_node_fetches_large_objects_on_a_narrow_link(lab: Lab) -> None:
    catches_up(lab, count=20, size=2 * MIB, mbit=10)


@case()
def status_names_a_replica_that_is_far_behind(lab: Lab, count: int = 900) -> None:
    """The link needs over 100 s for the backlog. Until then, writes stop if either other node does."""
    returned = Return(lab, count, 60 * KIB, mbit=4, rtt_ms=20)
    late, other = returned.late, returned.other
    time.sleep(45)
    assert returned.lacking() > count / 4, "setup: the node has caught up"
    assert other.summary_names(late), f"45 s after its return, node {late.id} lacks {returned.lacking()} entries, but the status is: {other.summary()}"
