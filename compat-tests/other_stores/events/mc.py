"""The commands of mc that depend on events, filter names and MinIO's lifecycle actions.

  PYTHONPATH=compat-tests python -m other_stores.events.mc MINIKV [CASE...]

Requires boto3, and mc and minio in PATH.
"""

import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack
from itertools import count
from typing import Any

from harness import Process, free_port, poll, until

from .stores import LOGIN, Store


class Lab:
    """Two minikv servers, which mc calls `a` and `b`."""

    def __init__(self, stack: ExitStack, binary: str) -> None:
        self.stack, self.a, self.b, self.numbers = stack, Store(stack, binary), Store(stack, binary), count()
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.a.home)}
        self.add_alias("a", self.a)
        self.add_alias("b", self.b)

    def add_alias(self, name: str, store: Store) -> None:
        self.environment[f"MC_HOST_{name}"] = f"http://{':'.join(LOGIN)}@{store.address}"

    def mc(self, line: str) -> str:
        done = subprocess.run(["mc", *line.split()], env=self.environment, capture_output=True, text=True, check=False, timeout=120)
        assert done.returncode == 0, f"mc {line}: {done.stdout}{done.stderr}"
        return done.stdout

    def mirror(self, line: str, source: Store, target: Store, bucket: str) -> Process:
        """Returns once the mirror copies new objects."""
        name = f"mirror-{next(self.numbers)}"
        process = Process(["mc", "mirror", *line.split()], self.a.home / f"{name}.log", self.environment)
        # The first may be copied by the initial listing.
        for key in f"{name}-listed", f"{name}-heard":
            source.s3.put_object(Bucket=bucket, Key=key, Body=b"")
            process.ready_when(lambda key=key: key in target.keys(bucket), 60)  # type: ignore[misc]
        return process


def history(store: Store, bucket: str, key: str) -> tuple[int, int]:
    """The numbers of versions and of delete markers."""
    page = store.s3.list_object_versions(Bucket=bucket, Prefix=key)
    return len(page.get("Versions", [])), len(page.get("DeleteMarkers", []))


def two_way_mirror_deletes_once_and_keeps_a_newer_object(lab: Lab) -> None:
    a, b = lab.a, lab.b
    for store in a, b:
        store.s3.create_bucket(Bucket="both")
        store.set_versioning("both", "Enabled")
    with lab.mirror("--active-active a/both b/both", a, b, "both"), lab.mirror("--active-active b/both a/both", b, a, "both"):
        a.s3.put_object(Bucket="both", Key="k", Body=b"old")
        until("the object is copied", lambda: "k" in b.keys("both"), 60)
        a.s3.delete_object(Bucket="both", Key="k")
        until("the deletion is copied", lambda: "k" not in b.keys("both"), 60)
        a.s3.put_object(Bucket="both", Key="k", Body=b"new")
        poll(lambda: history(b, "both", "k")[0] > 1, 60)
        time.sleep(2)
        assert [history(store, "both", "k") for store in (a, b)] == [(2, 1)] * 2, [history(store, "both", "k") for store in (a, b)]
        assert [store.s3.get_object(Bucket="both", Key="k")["Body"].read() for store in (a, b)] == [b"new"] * 2


def mirror_removes_expired_objects(lab: Lab) -> None:
    lab.mc("mb a/expiring b/expiring")
    lab.a.s3.put_object(Bucket="expiring", Key="old", Body=b"x")
    with lab.mirror("--watch --remove a/expiring b/expiring", lab.a, lab.b, "expiring"):
        until("the object is copied", lambda: "old" in lab.b.keys("expiring"), 60)
        lab.mc("ilm rule add --prefix old --expire-days 1 a/expiring")
        until("the copy is removed", lambda: "old" not in lab.b.keys("expiring"), 60)


def mirror_keeps_an_object_whose_old_versions_are_removed(lab: Lab) -> None:
    lab.mc("mb --with-versioning a/trimmed b/trimmed")
    for _ in range(3):
        lab.a.s3.put_object(Bucket="trimmed", Key="k", Body=b"x")
    with lab.mirror("--watch --remove a/trimmed b/trimmed", lab.a, lab.b, "trimmed"):
        lab.mc("ilm rule add --noncurrent-expire-newer 1 a/trimmed")
        until("the oldest version expires", lambda: history(lab.a, "trimmed", "k") == (2, 0), 60)
        lab.mc("rm --force --recursive --versions --non-current a/trimmed/k")
        assert history(lab.a, "trimmed", "k") == (1, 0)
        time.sleep(2)
        assert "k" in lab.b.keys("trimmed"), "the mirror has deleted its copy"


def mirror_of_a_server_follows_new_buckets(lab: Lab) -> None:
    lab.mc("mb a/first b/first")
    with lab.mirror("--watch --overwrite a b", lab.a, lab.b, "first") as mirror:
        lab.mc("mb a/second")
        lab.a.s3.put_object(Bucket="second", Key="k", Body=b"x")
        until("the bucket is created", lambda: "second" in lab.mc("ls b"), 60)
        until("the object is copied", lambda: lab.b.keys("second") == ["k"], 60)
        # After an error, mc starts over with a listing, which would also find the bucket.
        assert "ERROR" not in mirror.log.read_text(), mirror.log.read_text()


def rule_with_filters_can_be_removed(lab: Lab) -> None:
    lab.a.server.command("target", "add", "hook", "--url", f"http://127.0.0.1:{free_port()}")
    lab.mc("mb a/rules")
    for store in "minio", "minikv":
        rule = f"a/rules arn:{store}:sqs::hook:webhook --event put --prefix in/ --suffix .jpg"
        lab.mc(f"event add {rule}")
        listed = json.loads(lab.mc("event ls --json a/rules"))
        assert (listed["prefix"], listed["suffix"]) == ("in/", ".jpg"), listed
        lab.mc(f"event rm {rule}")
        assert not lab.mc("event ls a/rules")


def lifecycle_actions_are_imported_from_minio(lab: Lab) -> None:
    minio = Store(lab.stack, None)
    lab.add_alias("old", minio)
    for bucket in "old/imported", "a/direct":
        lab.mc(f"mb --with-versioning {bucket}")
        for flags in "--noncurrent-expire-newer 2", "--prefix logs/ --expire-days 30 --expire-all-object-versions":
            lab.mc(f"ilm rule add {flags} {bucket}")
        rules = json.loads(lab.mc(f"ilm rule export {bucket}"))
        rules["Rules"].append({"ID": "purge", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "DelMarkerExpiration": {"Days": 7}})
        subprocess.run(["mc", "ilm", "rule", "import", bucket], env=lab.environment, input=json.dumps(rules), text=True, check=True, capture_output=True)
    lab.a.server.environment |= {"AWS_ENDPOINT_URL_S3": lab.a.url, "MINIKV_FROM_ACCESS_KEY": LOGIN[0], "MINIKV_FROM_SECRET_KEY": LOGIN[1]}
    done = lab.a.server.run("import", "--from", minio.url)
    assert done.returncode == 0 and "lifecycle" not in done.stderr, done.stdout + done.stderr

    def actions(bucket: str) -> list[Any]:
        return [rule | {"ID": ""} for rule in json.loads(lab.mc(f"ilm rule export {bucket}"))["Rules"]]

    theirs = actions("old/imported")
    assert theirs[1]["Expiration"]["ExpiredObjectAllVersions"] and theirs[2]["DelMarkerExpiration"], theirs
    assert actions("a/imported") == theirs == actions("a/direct"), (theirs, actions("a/imported"), actions("a/direct"))


CASES = [
    two_way_mirror_deletes_once_and_keeps_a_newer_object,
    mirror_removes_expired_objects,
    mirror_keeps_an_object_whose_old_versions_are_removed,
    mirror_of_a_server_follows_new_buckets,
    rule_with_filters_can_be_removed,
    lifecycle_actions_are_imported_from_minio,
]


def main() -> None:
    chosen, failed = [case for case in CASES if case.__name__ in sys.argv[2:]] or CASES, 0
    with ExitStack() as stack:
        lab = Lab(stack, os.path.abspath(sys.argv[1]))
        for case in chosen:
            try:
                case(lab)
                print(f"ok      {case.__name__}", flush=True)
            except AssertionError as error:
                failed += 1
                print(f"FAILED  {case.__name__}: {error}", flush=True)
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
