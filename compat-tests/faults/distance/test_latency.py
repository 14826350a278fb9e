"""A long round trip delays only the requests that must cross it, and those cross it only a few times."""

import time

from faults.accidents.cases import case
from faults.accidents.disk import KIB, MIB

from .client import Reply
from .lab import Lab
from .load import quantile_ms, repeat
from .scenarios import far_upload_rates, move_away, round_trips_of_puts, sample_requests
from .threads import together


@case()
def far_node_does_not_slow_the_near_majority(lab: Lab, rtt_ms: float = 150) -> None:
    """Two nodes share a site, and have all the clients. They are a majority, so no request has to cross to the third."""
    _, near, far = lab.cluster()
    keys = near.client.fill("k", 24)

    def p85() -> dict[str, int]:
        return {kind: round(quantile_ms(replies, 0.85)) for kind, replies in sample_requests(near.client, ["PUT", "GET", "LIST"], keys).items()}

    control, deadline = p85(), time.monotonic() + 130
    move_away(lab, far.host, rtt_ms)
    while True:
        times = p85()
        if all(times[kind] <= control[kind] + rtt_ms / 2 for kind in control):
            return
        assert time.monotonic() < deadline, (
            f"the far node still leads {near.leaders().count(far.id)} groups after two minutes; p85 in ms is {times}, and was {control}"
        )
        time.sleep(3)


@case()
def longer_route_causes_no_elections(lab: Lab, before_ms: float = 10, after_ms: float = 200) -> None:
    """No packet is lost, and the round trip stays far below the election timeout."""
    node = lab.cluster()[1]

    def change_route(rtt_ms: float) -> tuple[int, float]:
        """Returns the number of elections, and the ms of the slowest PUT."""
        terms = node.metric("raft_term")
        replies: list[Reply] = []

        def change() -> None:
            time.sleep(3)
            lab.network.set_links(rtt_ms)

        together(change, lambda: replies.extend(repeat(lambda number: node.client.put(f"k{number}"), 14, 4, 0.3)))
        return int(node.metric("raft_term") - terms), quantile_ms(replies, 1)

    for _round in range(3):
        control, _ = change_route(before_ms)
        elections, slowest = change_route(after_ms)
        assert elections <= control + 1, (
            f"{elections} elections and a PUT of {slowest:.0f} ms when the round trip rose from {before_ms} to {after_ms} ms; {control} without the rise"
        )


def put_takes_fewer_round_trips(lab: Lab, size: int, limit: float) -> None:
    small, medium = round_trips_of_puts(lab, lab.cluster()[1].client, [4 * KIB, size], rtt_ms=120)
    assert medium < limit, f"a PUT of {size // KIB} KiB takes {medium:.1f} round trips, and one of 4 KiB {small:.1f}"


@case()
def medium_put_takes_few_round_trips(lab: Lab) -> None:
    """One client. Storing the frames on a majority needs one round trip more than a small PUT; two are allowed."""
    put_takes_fewer_round_trips(lab, 100 * KIB, limit=5)


@case()
def medium_put_of_1_mib_takes_few_round_trips(lab: Lab) -> None:
    put_takes_fewer_round_trips(lab, MIB, limit=6)


@case()
def far_client_uploads_fast_with_little_memory(lab: Lab, memory_mib: int = 512) -> None:
    ample, small = far_upload_rates(lab, [2048, memory_mib], rtt_ms=100, size=8 * MIB)
    assert small > ample / 3, f"an upload runs at {small:.1f} MB/s with a budget of {memory_mib} MiB, and at {ample:.1f} MB/s with 2 GiB"
