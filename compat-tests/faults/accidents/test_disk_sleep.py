"""The drives of an idle server can sleep."""

import time

from .cases import case
from .idle import MONITORED, SPIN_DOWN_SECONDS, watch_idle_drives
from .lab import Lab
from .stores import online_drives, packed_store


@case(quick=False)
def monitoring_wakes_no_drive(lab: Lab) -> None:
    for wakes in watch_idle_drives(lab, 3, 1, 60, MONITORED):
        # One slice of the scrub may fall into this hour.
        assert len(wakes) <= 1 and all(wake.last - wake.first < SPIN_DOWN_SECONDS and not wake.writes for wake in wakes), wakes


@case(quick=False)
def status_notices_idle_drives_that_were_wiped_or_shut_down(lab: Lab) -> None:
    node, _ = packed_store(lab, 4, separate=True)
    node.command("drive", "snapshot", "set", "--interval", "off")
    time.sleep(150)
    node.drives[0].erase()
    node.drives[1].cut()
    assert online_drives(node) == 2
