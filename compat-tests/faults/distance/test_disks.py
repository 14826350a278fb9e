"""A slow or hung disk delays only the requests that need it, and the status names it."""

import time
from functools import partial

from faults.accidents.cases import case
from faults.accidents.disk import KIB, MIB
from harness import poll

from .client import Reply
from .lab import Lab
from .load import failures, quantile_ms, repeat, require_success
from .scenarios import ColdIndex, flushes_of_put, small_puts
from .threads import together


@case()
def leader_with_a_slow_disk_hands_over(lab: Lab, flush_ms: float = 100) -> None:
    """The client uses a healthy node, and the two healthy nodes are a majority."""
    disk = lab.disk()
    slow, _, healthy = lab.cluster(disks={0: disk})

    def p90() -> float:
        return quantile_ms(small_puts(healthy.client), 0.9)

    control = p90()
    disk.slow(flush_ms)
    assert poll(lambda: p90() < control + flush_ms, 90, 1), (
        f"after 90 s, the slow node leads {healthy.leaders().count(slow.id)} groups, and the p90 of PUTs is {p90():.0f} ms instead of {control:.0f}"
    )


@case()
def node_with_a_hung_disk_accepts_uploads(lab: Lab) -> None:
    """The client uses the node whose disk hangs. The other two are a majority, and can store the objects."""
    disk, sizes = lab.disk(), (4 * KIB, 2 * MIB)
    client = lab.cluster(disks={0: disk})[0].client

    def upload(size: int) -> list[Reply]:
        return repeat(lambda number: client.put(f"k{size}-{number}", size, timeout=30), 10, 2, 0.3)

    require_success([client.put("control", size) for size in sizes])
    # Outlasts the uploads, so that none succeeds by waiting for the disk.
    disk.hang(600)
    time.sleep(5)
    results = together(*(partial(upload, size) for size in sizes))
    problems = [
        f"{len(failed)} of {len(replies)} PUTs of {size // KIB} KiB failed: {failed[0]}"
        for size, replies in zip(sizes, results, strict=True)
        if (failed := failures(replies))
    ]
    assert not problems, "; ".join(problems)


@case()
def status_names_a_slow_disk(lab: Lab, flush_ms: float = 120) -> None:
    disk = lab.disk()
    _, healthy, slow = lab.cluster(disks={2: disk})

    def is_named_after_writes() -> bool:
        repeat(lambda number: healthy.client.put(f"k{number}"), 8, 1, 0.2)
        return healthy.summary_names(slow)

    assert not healthy.summary_names(slow), f"setup: {healthy.summary()}"
    disk.slow(flush_ms)
    assert poll(is_named_after_writes, 70), f"fsyncs on node {slow.id} have taken {2 * flush_ms} ms for over a minute, but the status is: {healthy.summary()}"


@case()
def status_names_a_slow_drive(lab: Lab, drives: int = 6, flush_ms: float = 500) -> None:
    """Every large upload waits for the one drive."""
    disk = lab.disk()
    node = lab.single(drives=[disk.path, *(lab.tmpfs() for _ in range(drives - 1))])

    def upload_ms() -> float:
        return quantile_ms(require_success(repeat(lambda number: node.client.put(f"k{number}", 5 * MIB), 8, 1, 2)), 0.5)

    def is_named() -> bool:
        summary = node.summary()
        return str(disk.path) in summary or "drive 1" in summary

    control = upload_ms()
    assert not is_named(), f"setup: {node.summary()}"
    disk.slow(flush_ms)
    assert poll(lambda: upload_ms() and is_named(), 70), f"uploads take {upload_ms():.0f} ms instead of {control:.0f}, but the status is: {node.summary()}"


@case()
def cold_reads_do_not_stall_other_requests(lab: Lab, clients: int = 48, seek_ms: float = 15) -> None:
    index = ColdIndex(lab)
    # The pause keeps the control's rate of reads near that of the slow disk.
    control, control_reads = index.probe_beside_reads(clients, 0, pause=clients * seek_ms / 1000)
    median, reads = index.probe_beside_reads(clients, seek_ms)
    assert median < control + 75, f"the median of /livez is {median:.0f} ms beside {reads} cold reads, and {control:.0f} ms beside {control_reads} on a fast disk"


@case()
def large_upload_needs_few_flushes(lab: Lab, size: int = 48 * MIB, flush_ms: float = 20) -> None:
    """Nothing has to be durable before the response. One flush for every 2 MiB is allowed."""
    disk = lab.disk()
    client = lab.single(disk=disk).client
    # The first segments are small.
    client.fill("earlier", 2, 40 * MIB, threads=1)
    (control,) = require_success([client.put("control", size)])
    disk.slow(flush_ms)
    flushes, reply = flushes_of_put(client, disk, "k", size)
    assert flushes <= size / (2 * MIB), f"a PUT of {size // MIB} MiB took {flushes} flushes of {flush_ms} ms, and {reply.ms:.0f} ms instead of {control.ms:.0f}"
