"""Moves four buckets while their applications use them, and kills the three processes at random. No answer may be wrong.

  PYTHONPATH=compat-tests python -m other_stores.moving.model MINIKV [--seeds N] [--first N] [--disk-mib N | --cluster]

With --disk-mib, the four disks are loop devices that MinIO fills to 75%, and they also lose power. That needs root.
With --cluster, minikv is three nodes with drives, and the command reaches them through a gateway.
Requires boto3, and minio in PATH. A seed repeats its choices, but not their timing.
"""

import argparse
import math
import os
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from random import Random

from other_stores.moving.application import FOLDERS, MIB, NAMES, Application, body
from other_stores.moving.lab import DELETING, Lab, history, started


def fill(lab: Lab, application: Application) -> None:
    lab.old.create_bucket(Bucket=application.bucket)
    if application.is_versioned:
        lab.old.put_bucket_versioning(Bucket=application.bucket, VersioningConfiguration={"Status": "Enabled"})
    for key in application.random.sample([folder + name for folder in FOLDERS for name in NAMES], 120):
        for _ in range(application.random.choice([1, 1, 2, 4])):
            application.put(key, has_conditions=False)
        if application.random.random() < 0.2 or key.startswith("z/"):
            application.delete(key)
    application.upload(size=9 * MIB)


def fill_disks(lab: Lab, applications: list[Application], random: Random) -> None:
    while lab.disks and (usage := shutil.disk_usage(lab.disks[0].path)).used < 0.75 * usage.total:
        application = random.choice(applications)
        if random.random() < 0.1:
            application.upload(size=random.randrange(6 * MIB, 12 * MIB))
        else:
            application.put(content=(random.getrandbits(60), random.randrange(5 * MIB)), has_conditions=False)


def disturb(lab: Lab, random: Random, flags: list[str]) -> str:
    what = random.choice(["the command", "the command", "minikv", "MinIO"] + ["the power"] * bool(lab.disks) + ["a node"] * 2 * bool(lab.nodes))
    if what == "the power":
        # In a real power cut, no process sees its disk fail.
        for process in [lab.mover, lab.server.process, lab.minio]:
            assert process
            process.freeze()
        for disk in lab.disks:
            disk.cut()
        lab.kill_all()
        for disk in lab.disks:
            disk.remount()
    if what in ["MinIO", "the power"]:
        lab.minio.kill()
        time.sleep(random.random())
        lab.start_minio()
    if what in ["minikv", "a node", "the power"]:
        (random.choice(lab.nodes) if what == "a node" else lab.server).kill()
        lab.start_minikv()
    if what in ["the command", "the power"]:
        lab.start_move(*flags)
    return what


def run(lab: Lab, seed: int) -> str:
    random = Random(seed)
    applications = [Application(lab.old, f"bucket-{number}", number % 2 == 0, random.getrandbits(60)) for number in range(4)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda application: fill(lab, application), applications))
    fill_disks(lab, applications, random)
    # MinIO does not sync its directories.
    os.sync()
    before = {application.bucket: history(lab.old, application.bucket) for application in applications}
    lab.start_minikv()
    flags = [*DELETING, "--parallel", "1"]
    lab.start_move(*flags)
    is_done, kills, recovered_at = threading.Event(), list[str](), 0.0

    def is_in_outage(began: float) -> bool:
        # The applications can demand keys faster than the disks release space.
        return began < recovered_at or any(shutil.disk_usage(disk.path).free < 48 * MIB for disk in lab.disks)

    def work(application: Application) -> None:
        application.s3 = lab.front
        try:
            while not is_done.is_set():
                application.step(partial(is_in_outage, time.monotonic()))
        finally:
            is_done.set()

    with ThreadPoolExecutor(4) as pool:
        workers = [pool.submit(work, application) for application in applications]
        try:
            # Until the first kill, every request must be answered.
            is_done.wait(2)
            while not is_done.wait(0.1) and not lab.result() and len(kills) < 12:
                lab.empty_trash()
                if random.random() > 0.06:
                    continue
                recovered_at = math.inf
                kills.append(disturb(lab, random, flags))
                recovered_at = time.monotonic() + 5
            result = {} if is_done.is_set() else lab.finished(900)
        finally:
            is_done.set()
            for worker in workers:
                worker.result()

    assert not result["remaining"] and len(result["directories"]) == 4 * 5, result
    assert not any(history(lab.old, bucket) for bucket in before), "MinIO is not empty"
    assert lab.stop_move() == 0, lab.output()
    lab.kill_all()
    for directory in result["directories"]:
        shutil.rmtree(directory)
    lab.start_minikv()
    for application in applications:
        application.s3 = lab.new
        application.settle()
        application.list_pages("list_object_versions", "", "", 1000)
        now = {(key, id, etag): modified for key, id, modified, etag in history(lab.new, application.bucket)}
        for key, id, modified, etag in before[application.bucket]:
            # A client may have written the same bytes again.
            assert now.get((key, id, etag), modified) == modified or id == "null", (key, id)
        for key, versions in application.keys.items():
            for version in versions:
                assert not version.content or application.must("get_object", Key=key, VersionId=version.id)["Body"] == body(version.content), (key, version)
    return f"{sum(map(len, before.values()))} versions, {sum(it.answers for it in applications)} answers, lost: {', '.join(kills)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--seeds", type=int, default=1)
    parser.add_argument("--first", type=int, default=1)
    layout = parser.add_mutually_exclusive_group()
    layout.add_argument("--disk-mib", type=int, default=0)
    layout.add_argument("--cluster", action="store_true")
    arguments = parser.parse_args()
    for seed in range(arguments.first, arguments.first + arguments.seeds):
        with started(arguments.binary, arguments.disk_mib, 3 * arguments.cluster) as lab:
            try:
                print(f"ok  seed {seed}: {run(lab, seed)}", flush=True)
            except BaseException:
                print(f"FAILED  seed {seed}\n{lab.output()[-3000:] if lab.mover else ''}\n{lab.server.log.read_text()[-2000:]}", flush=True)
                raise
    print(f"{arguments.seeds} passed, 0 failed")


if __name__ == "__main__":
    main()
