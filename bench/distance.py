"""Compares minikv with Garage and MinIO on distant, narrow and lossy links, and on slow disks, in the same run.

  bench/run.sh distance --garage BINARY --minio BINARY

Needs the AWS CLI, and what the tests in compat-tests/faults/distance need: root, cc, ip, mkfs.ext4, /dev/net/tun, /dev/fuse and loop devices.
Each measurement of each store has a lab of its own. The table goes to stdout; progress and the causes of failures go to stderr.

A store has three nodes unless the row says otherwise, and the client is on the host of a node. Each host has one link, so a node that
sends two copies can reach half the rate of plain TCP. Garage keeps three replicas, and is configured to fsync, as the others do.
MinIO has two drives per node, or one directory on a single node. minikv has two drives per node in the rows about drives, which do not
apply to Garage.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from faults.accidents.disk import KIB, MIB
from faults.accidents.lab import Unsupported
from faults.accidents.node import DAY
from faults.accidents.objects import in_parallel
from faults.distance.client import ACCESS, SECRET, Reply
from faults.distance.lab import Lab, check_machine, open_lab
from faults.distance.load import failures, put_at_once, quantile_ms, require_success
from faults.distance.scenarios import (
    ColdIndex,
    change_links,
    far_upload_rates,
    flushes_of_put,
    move_away,
    round_trips_of_puts,
    sample_requests,
    small_puts,
)
from shared.lab_stores import Garage, Minikv, Minio, Store
from shared.launcher import RELEASE

STORES: dict[str, Callable[[Lab, str], Store]] = {"minikv": Minikv, "Garage": Garage, "MinIO": Minio}
WITH_DRIVES, ONLY_MINIKV = ("minikv", "MinIO"), ("minikv",)
# How long a store may take to adapt to a far node or a slow disk.
ADAPT_SECONDS = 90
# One for each row. None is a failure.
Figures = Sequence[float | None]
Measure = Callable[[Lab, Store], Figures]


@dataclass(frozen=True)
class Measurement:
    measure: Measure
    rows: Sequence[str]
    stores: Sequence[str]

    @property
    def name(self) -> str:
        return self.measure.__name__


MEASUREMENTS: list[Measurement] = []


def measurement(*rows: str, stores: Sequence[str] = tuple(STORES)) -> Callable[[Measure], Measure]:
    def register(measure: Measure) -> Measure:
        MEASUREMENTS.append(Measurement(measure, rows, stores))
        return measure

    return register


@measurement("`aws s3 cp` of 100 MiB, 20 Mbit/s, 40 ms (MB/s)")
def aws_cli_upload(lab: Lab, store: Store) -> Figures:
    client, file, size = store.start()[0], lab.tmpfs() / "file", 100 * MIB
    file.write_bytes(os.urandom(size))
    change_links(lab, 40, 20)
    line = ["aws", "s3", "cp", str(file), "s3://data/file", "--only-show-errors", "--endpoint-url", f"http://{client.address}"]
    variables = {"AWS_ACCESS_KEY_ID": ACCESS, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_DEFAULT_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true"}
    began = time.monotonic()
    with client.host.entered():
        done = subprocess.run(line, env=lab.environment | variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=300)
    assert done.returncode == 0, f"aws s3 cp: {done.stderr}"
    return [size / (time.monotonic() - began) / 1e6]


@measurement("Plain TCP over one such link (MB/s)")
def plain_tcp(lab: Lab, _: Store) -> Figures:
    lab.network.set_links(40, 20)
    return [lab.hosts[0].tcp_rate(lab.hosts[1], 8 * MIB)]


@measurement("Ten PUTs of 8 MiB at once, 20 Mbit/s, 40 ms (s)", "Failures among those ten")
def ten_uploads(lab: Lab, store: Store) -> Figures:
    client = store.start()[0]
    change_links(lab, 40, 20)
    replies = put_at_once(client, 10, 8 * MIB)
    if failed := failures(replies):
        print(failed[0], file=sys.stderr)
    return [None if failed else quantile_ms(replies, 1) / 1000, len(failed)]


@measurement("Upload of 12 MiB, 1% loss, 100 Mbit/s, 40 ms (s)")
def lossy_upload(lab: Lab, store: Store) -> Figures:
    client = store.start()[0]
    change_links(lab, 40, 100, loss=0.01)
    (reply,) = require_success(put_at_once(client, 1, 12 * MIB))
    return [reply.ms / 1000]


@measurement("Download of 12 MiB from drives, 1% loss, 100 Mbit/s, 40 ms (s)", stores=WITH_DRIVES)
def lossy_download(lab: Lab, store: Store) -> Figures:
    client, body = store.start(drives=True)[0], os.urandom(12 * MIB)
    client.require("PUT", "/data/k", body)
    change_links(lab, 40, 100, loss=0.01)
    reply = client.get("k")
    assert reply.body == body, f"the download failed: {reply}"
    return [reply.ms / 1000]


@measurement(*(f"One node 150 ms away, near client: {kind} p50 (ms)" for kind in ("HEAD", "LIST", "PUT")))
def far_node(lab: Lab, store: Store) -> Figures:
    _, near, far = store.start()
    keys, rtt_ms = near.fill("k", 24), 150

    def sample() -> list[list[Reply]]:
        return list(sample_requests(near, ["HEAD", "LIST", "PUT"], keys).values())

    def is_fast(samples: list[list[Reply]]) -> bool:
        # The median would miss a far node that still leads a few groups.
        return all(quantile_ms(now, 0.85) <= quantile_ms(before, 0.85) + rtt_ms / 2 for now, before in zip(samples, controls, strict=True))

    controls, deadline = sample(), time.monotonic() + ADAPT_SECONDS
    move_away(lab, far.host, rtt_ms)
    while not is_fast(samples := sample()) and time.monotonic() < deadline:
        time.sleep(3)
    return [quantile_ms(replies, 0.5) for replies in samples]


@measurement("One node with flushes of 100 ms, client on another: PUT p90 (ms)")
def slow_disk(lab: Lab, store: Store) -> Figures:
    disk, flush_ms = lab.disk(), 100
    client = store.start(disk=disk)[-1]

    def p90() -> float:
        return quantile_ms(require_success(small_puts(client)), 0.9)

    control, deadline = p90(), time.monotonic() + ADAPT_SECONDS
    disk.slow(flush_ms)
    while (figure := p90()) >= control + flush_ms and time.monotonic() < deadline:
        time.sleep(1)
    return [figure]


@measurement("Round trips of a PUT of 100 KiB, 120 ms", "Round trips of a PUT of 1 MiB, 120 ms")
def round_trips(lab: Lab, store: Store) -> Figures:
    return round_trips_of_puts(lab, store.start()[1], [100 * KIB, MIB], rtt_ms=120)


@measurement("Link bytes per byte downloaded from drives, 100 Mbit/s, 40 ms", stores=WITH_DRIVES)
def download_traffic(lab: Lab, store: Store) -> Figures:
    clients, size = store.start(drives=True), 24 * MIB
    keys = clients[0].fill("k", 6, size, threads=1)
    change_links(lab, 40, 100)
    before = lab.network.carried()
    downloaded = sum(len(client.require("GET", f"/data/{key}").body) for client in clients for key in keys)
    # Reads that the last download has abandoned count too.
    time.sleep(2)
    return [(lab.network.carried() - before) / downloaded]


@measurement("Single node: flushes for a PUT of 64 MiB")
def flushes(lab: Lab, store: Store) -> Figures:
    disk, size = lab.disk(), 64 * MIB
    (client,) = store.start(nodes=1, disk=disk)
    client.fill("earlier", 2, size, threads=1)
    # As in the test. How many fsyncs share a flush depends on how long it takes.
    # Eight PUTs include one checkpoint of the location index.
    disk.slow(flush_ms=20)
    return [statistics.mean(flushes_of_put(client, disk, f"k{number}", size)[0] for number in range(8))]


@measurement(*(f"Single node: upload from 100 ms away, memory budget of {budget} (MB/s)" for budget in ("512 MiB", "2 GiB")), stores=ONLY_MINIKV)
def far_client(lab: Lab, _: Store) -> Figures:
    return far_upload_rates(lab, [512, 2048], rtt_ms=100, size=8 * MIB)


@measurement("Single node: `/livez` p50 beside 48 cold index reads with seeks of 15 ms (ms)", stores=ONLY_MINIKV)
def cold_reads(lab: Lab, _: Store) -> Figures:
    return [ColdIndex(lab).probe_beside_reads(clients=48, seek_ms=15)[0]]


@measurement("Idle traffic of all three nodes (MB per day)")
def idle_traffic(lab: Lab, store: Store) -> Figures:
    store.start()
    time.sleep(45)
    before, began = lab.network.carried(), time.monotonic()
    time.sleep(45)
    return [(lab.network.carried() - before) / (time.monotonic() - began) * DAY / 1e6]


def measure_here(name: str, store: str, binary: str) -> None:
    (chosen,) = (each for each in MEASUREMENTS if each.name == name)
    with open_lab(binary) as lab:
        figures = chosen.measure(lab, STORES[store](lab, binary))
    print(json.dumps(figures))


def measure_in_child(chosen: Measurement, store: str) -> Figures:
    began = time.monotonic()
    done = subprocess.run([sys.executable, *sys.argv, "--child", chosen.name, store], capture_output=True, text=True, check=False)
    outcome, output = ("failed", done.stdout + done.stderr) if done.returncode else ("measured", done.stderr)
    print(f"{outcome}: {chosen.name}, {store} ({time.monotonic() - began:.0f} s)\n{output}", end="", file=sys.stderr, flush=True)
    figures: Figures = [None] * len(chosen.rows) if done.returncode else json.loads(done.stdout)
    return figures


def format_figure(figure: float | None) -> str:
    if figure is None:
        return "failed"
    return f"{figure:.0f}" if figure >= 100 else f"{figure:.3g}"


def print_table(selected: Sequence[Measurement], stores: Sequence[str], results: dict[tuple[Measurement, str], Figures]) -> None:
    print(f"| Measurement | {' | '.join(stores)} |\n" + "|---" * (len(stores) + 1) + "|")
    for each in selected:
        for index, row in enumerate(each.rows):
            cells = [format_figure(results[each, store][index]) if store in each.stores else "" for store in stores]
            print(f"| {row} | {' | '.join(cells)} |")


def executable(name: str) -> str:
    if not (path := shutil.which(name)):
        raise argparse.ArgumentTypeError(f"{name} is not an executable file")
    return os.path.abspath(path)


def main() -> None:
    names = [each.name for each in MEASUREMENTS]
    parser = argparse.ArgumentParser("bench/run.sh distance", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minikv", type=executable, default=str(RELEASE / "minikv"), metavar="BINARY")
    parser.add_argument("--garage", type=executable, metavar="BINARY")
    parser.add_argument("--minio", type=executable, metavar="BINARY")
    parser.add_argument("--only", nargs="+", default=[""], metavar="WORD", help=f"run the measurements whose name contains one of these: {', '.join(names)}")
    parser.add_argument("--jobs", type=int, default=6, metavar="N", help="labs that run at the same time (default: 6)")
    parser.add_argument("--child", nargs=2, help=argparse.SUPPRESS)
    args = parser.parse_args()
    binaries = {store: binary for store in STORES if (binary := getattr(args, store.lower()))}
    if args.child:
        name, store = args.child
        measure_here(name, store, binaries[store])
        return

    for word in args.only:
        if not any(word in name for name in names):
            parser.error(f"no measurement has {word} in its name; see --help")
    selected = [each for each in MEASUREMENTS if any(word in each.name for word in args.only)]
    try:
        check_machine()
    except Unsupported as reason:
        sys.exit(f"error: the lab cannot run on this machine: {reason}")
    if any(each.measure is aws_cli_upload for each in selected) and not shutil.which("aws"):
        sys.exit("error: aws is not on the PATH; install the AWS CLI, or select other measurements with --only")
    cells = [(each, store) for each in selected for store in binaries if store in each.stores]
    figures = in_parallel(lambda cell: measure_in_child(*cell), cells, args.jobs)
    print_table(selected, list(binaries), dict(zip(cells, figures, strict=True)))


if __name__ == "__main__":
    main()
