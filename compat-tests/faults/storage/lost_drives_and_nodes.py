"""Loses drives and nodes of real servers, and reads every object back with the AWS CLI.

  lost_drives_and_nodes.py BINARY                      one node with six drives, and three nodes with three drives each
  lost_drives_and_nodes.py BINARY --every-pair         wipes all 15 pairs of the six drives instead of three pairs
"""

import argparse
import filecmp
import itertools
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from harness import Server, until

ACCESS, SECRET = "drives-access-key", "drives-secret-key-for-one-run"
MIB = 1 << 20
SIZES = [0, 1000, 65536, 65537, 300_000, MIB, MIB + 1, 5 * MIB, 17 * MIB]
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "MINIO_", "MINIKV_"))} | {
    "MINIKV_ROOT_ACCESS_KEY": ACCESS,
    "MINIKV_ROOT_SECRET_KEY": SECRET,
    # Segments are preallocated, so large ones would dominate the disk usage of a small store.
    "MINIKV_STORE_SEGMENT_MIB": "4",
    # Overwritten objects would also inflate the disk usage until they are released.
    "MINIKV_STORE_RELEASE_AFTER_SECONDS": "5",
    "AWS_ACCESS_KEY_ID": ACCESS,
    "AWS_SECRET_ACCESS_KEY": SECRET,
    "AWS_DEFAULT_REGION": "us-east-1",
    "AWS_EC2_METADATA_DISABLED": "true",
    "NO_PROXY": "127.0.0.1",
}


class Node(Server):
    def __init__(self, stack, home, name):
        super().__init__("", home, name, ENVIRONMENT)
        stack.callback(self.kill)

    def start(self, binary, *arguments):
        self.binary = binary
        super().start("--quiet", *arguments)

    def start_in_cluster(self, binary, *arguments):
        self.start(binary, "--data-dir", self.name, "--advertise-addr", self.rpc, "--zone", self.name, *arguments)

    def status(self, topic="erasure"):
        """The exit code is not 0 while something is degraded."""
        done = self.run(topic, "status", "--json")
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def aws(self, *arguments):
        line = [Path(sys.executable).with_name("aws"), "--endpoint-url", f"http://{self.s3}", "s3", *arguments]
        subprocess.run(line, cwd=self.home, env=ENVIRONMENT, stdout=subprocess.DEVNULL, check=True)

    def upload(self, folder, sizes):
        source = self.home / "files" / folder
        source.mkdir(parents=True)
        for index, size in enumerate(sizes):
            (source / str(index)).write_bytes(random.Random(f"{folder}{index}").randbytes(size))
        self.aws("cp", "--recursive", source, f"s3://files/{folder}")

    def read_back(self):
        self.aws("cp", "--recursive", "s3://files", "copy")
        for path in (self.home / "files").glob("*/*"):
            assert filecmp.cmp(path, self.home / "copy" / path.parent.name / path.name, shallow=False), path
        filecmp.clear_cache()
        shutil.rmtree(self.home / "copy")

    def wait_for_full_redundancy(self, drives):
        def is_whole():
            status = self.status()
            online = sum(drive["state"] == "online" for drive in status["drives"])
            is_pending = any(status[key] for key in ("degraded_bytes", "unreadable_bytes", "rebuilding_bytes", "missing_groups"))
            return online == drives and not is_pending and "data directory" not in str(status["warnings"]) and status

        return until("redundancy is restored", is_whole)

    def wait_for_three_replicas(self):
        def is_whole(group):
            return group["settled"] and len(group["placed"]) == 3 and not group["missing_copies"]

        until("every group has three replicas", lambda: all(map(is_whole, self.status("cluster")["groups"])))

    def invitation(self):
        token = self.command("cluster", "token")
        return f"{token['token']}@{token['address']}"

    def drives(self):
        return "--drives", f"{self.name}-drive-{{1...3}}"


def wipe(drive):
    for path in drive.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()


def one_node_survives_any_two_wiped_drives(stack, home, options):
    node, drives = Node(stack, home, "node"), [home / f"d{number}" for number in range(1, 7)]
    node.start(options.binary, "d{1...6}")
    node.aws("mb", "s3://files")
    node.upload("packed", SIZES * 2)
    node.command("drive", "flush")
    assert node.wait_for_full_redundancy(6)["scheme"] == "4+2"

    def with_copies_of_the_data_directory(count):
        copies = [drive for drive in drives if (drive / "mirror/data/identity").exists()]
        assert len(copies) == 3
        return copies[:count] + [drive for drive in drives if drive not in copies][: 2 - count]

    pairs = itertools.combinations(drives, 2) if options.every_pair else map(with_copies_of_the_data_directory, (2, 1, 2))
    for number, pair in enumerate(pairs):
        node.upload(f"loose-{number}", SIZES[:6])
        ids = {drive["path"]: str(drive["id"]) for drive in node.status()["drives"] if drive["state"] == "online"}
        is_stopped = number % 2 == 0
        if is_stopped:
            node.kill()
        for drive in pair:
            wipe(drive)
        if is_stopped:
            node.start(options.binary, "d{1...6}")
        node.read_back()
        for drive in pair:
            node.command("drive", "replace", ids[str(drive)], str(drive))
        node.wait_for_full_redundancy(6)
    node.command("verify", "--deep")


def start_cluster(stack, home, binary):
    nodes = [Node(stack, home, f"node-{number}") for number in (1, 2, 3)]
    for node in nodes:
        joining = () if node is nodes[0] else ("--join", nodes[0].invitation())
        node.start_in_cluster(binary, *joining, *node.drives())
    nodes[0].wait_for_three_replicas()
    nodes[0].aws("mb", "s3://files")
    return nodes


def cluster_survives_a_lost_node_again_after_replacing_it(stack, home, options):
    first, second, third = start_cluster(stack, home, options.binary)
    first.wait_for_full_redundancy(9)
    first.upload("packed", SIZES * 2)
    first.command("drive", "flush")
    assert first.wait_for_full_redundancy(9)["scheme"] == "6+3"

    third.kill()
    for path in home.glob("node-3*/"):
        shutil.rmtree(path)
    second.read_back()
    second.upload("meanwhile", SIZES)
    time.sleep(5)  # A node can be replaced only after the others have missed it.
    new = Node(stack, home, "node-4")
    new.start_in_cluster(options.binary, "--join", first.invitation(), "--replace", "3", *new.drives())
    first.wait_for_three_replicas()
    first.command("drive", "flush")
    until("a node may fail", lambda: first.wait_for_full_redundancy(9)["node_tolerance"] == 1)
    first.kill()
    new.read_back()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--every-pair", action="store_true")
    parser.add_argument("--only", metavar="WORD", default="", help="run only the tests whose name contains WORD")
    options = parser.parse_args()
    tests = [one_node_survives_any_two_wiped_drives, cluster_survives_a_lost_node_again_after_replacing_it]
    tests = [test for test in tests if options.only in test.__name__]
    for test in tests:
        with tempfile.TemporaryDirectory(prefix="minikv-drives.") as name, ExitStack() as stack:
            home, began = Path(name).resolve(), time.monotonic()
            try:
                test(stack, home, options)
            except Exception:
                for log in sorted(home.glob("*.log")):
                    print(f"--- {log.name}", *log.read_text().splitlines()[-25:], sep="\n")
                raise
            print(f"ok {test.__name__} ({time.monotonic() - began:.0f} s)", flush=True)
    print(f"{len(tests)} passed, 0 failed")


if __name__ == "__main__":
    main()
