"""Tests event delivery to real brokers, one at a time: against MinIO's messages, through crashes, and with TLS and credentials."""

import argparse
import base64
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path
from typing import Any

from harness import Server, free_port, poll, responds, until
from other_stores.migration.object_history import history

from .broker import HOST, Broker, Message, make_certificates
from .nats_servers import JetStream, Nats
from .objects import BUCKETS, events, record_of
from .servers import Kafka, Mosquitto, RabbitMq, Redis, RedisHash

boto3, botocore = import_module("boto3"), import_module("botocore")
BROKERS: dict[str, type[Broker]] = {
    "redis": Redis, "redis-hash": RedisHash, "mqtt": Mosquitto, "nats": Nats, "jetstream": JetStream, "amqp": RabbitMq, "kafka": Kafka,
}
ROOT, SECRET = "operator", "k7Qw2-secret-for-one-run"
# Only the types of these fields are compared.
VARYING = {"eventTime", "EventTime", "sequencer", "userAgent", "x-amz-id-2", "x-amz-request-id", "x-minio-deployment-id", "x-minio-origin-endpoint"}


def s3_client(address: str, user: str = ROOT, ca: str | None = None) -> Any:
    config = botocore.config.Config(proxies={}, retries={"total_max_attempts": 1}, request_checksum_calculation="when_required")
    url = f"https://{address}" if ca else f"http://{address}"
    return boto3.client("s3", "us-east-1", endpoint_url=url, verify=ca, aws_access_key_id=user, aws_secret_access_key=SECRET, config=config)


class Deployment:
    """The servers of one test. MinIO and minikv get the same variables."""

    def __init__(self, binary: str, broker: Broker, cleanup: ExitStack) -> None:
        self.binary, self.broker, self.cleanup = binary, broker, cleanup
        self.arn = f"arn:minio:sqs:us-east-1:PRIMARY:{broker.kind}"
        notify = broker.variables() | {"ENABLE": "on", "QUEUE_DIR": f"{broker.home}/queue"}
        self.variables = {f"MINIO_NOTIFY_{broker.kind.upper()}_{key}_PRIMARY": value for key, value in notify.items()}
        self.variables |= {"MINIO_ROOT_USER": ROOT, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_SITE_REGION": "us-east-1", "MINIO_UPDATE": "off"}
        self.variables |= {"AWS_ACCESS_KEY_ID": ROOT, "AWS_SECRET_ACCESS_KEY": SECRET, "HOME": str(broker.home), "PATH": os.environ["PATH"]}

    def minikv(self, name: str, *arguments: str) -> Server:
        server = Server(self.binary, self.broker.home, name, self.variables)
        self.cleanup.callback(server.kill)
        member = ["--advertise-addr", server.rpc] if name.startswith("node") else []
        server.start(*arguments, *member, *([] if "gateway" in arguments else ["--data-dir", name]))
        return server

    def minio(self, directory: str) -> tuple[str, Callable[[], None]]:
        """Its address, and a function that stops it."""
        port = free_port()
        address = f"{HOST}:{port}"
        daemon = self.broker.spawn(["minio", "server", directory, "--address", address], port, self.variables | {"MINIO_BROWSER": "off"})
        daemon.ready_when(lambda: responds(f"http://{address}/minio/health/cluster"))
        return address, daemon.close

    def mc(self, address: str, line: str) -> None:
        variables = self.variables | {"MC_HOST_store": f"http://{ROOT}:{SECRET}@{address}"}
        subprocess.run(["mc", *line.split()], env=variables, check=True, stdout=subprocess.DEVNULL)

    def add_bucket(self, address: str, bucket: str) -> None:
        """With the rule that `mc` creates by default."""
        self.mc(address, f"mb store/{bucket}")
        self.mc(address, f"event add store/{bucket} {self.arn} --suffix .jpg")


def comparable(value: Any) -> Any:
    if isinstance(value, list):
        return [comparable(item) for item in value]
    if isinstance(value, dict):
        # MinIO has the length of some responses.
        return {name: type(item).__name__ if name in VARYING else comparable(item) for name, item in value.items() if name != "content-length"}
    return value


def observe(broker: Broker, s3: Any) -> list[Message]:
    """Makes changes, and returns the message for each."""
    first, copy, parts = ({"Bucket": "photos", "Key": key} for key in ("2026/a b+é&~.jpg", "copy.jpg", "parts.jpg"))
    s3.put_object(Bucket="photos", Key="filtered.txt", Body=b"x")
    upload = parts | {"UploadId": s3.create_multipart_upload(**parts, ContentType="image/jpeg")["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
    messages = []
    changes: list[tuple[Any, Any]] = [
        (s3.put_object, first | {"Body": b"hello", "ContentType": "image/jpeg", "Metadata": {"camera": "x"}}),
        (s3.copy_object, copy | {"CopySource": first}),
        (s3.complete_multipart_upload, upload | {"MultipartUpload": {"Parts": [part]}}),
        *((s3.delete_object, one) for one in (first, copy, parts)),
    ]
    for call, arguments in changes:
        call(**arguments)
        messages += comparable(until("the event arrives", broker.receive, 90, 0.1))
    return messages


def migration(deployment: Deployment) -> str:
    """After an import, a consumer receives from minikv what it received from MinIO."""
    broker, (address, stop_minio) = deployment.broker, deployment.minio("minio-data")
    deployment.add_bucket(address, "photos")
    expected = observe(broker, s3_client(address))
    server = deployment.minikv("imported")
    source = ["--from", f"http://{address}", "--from-access-key", ROOT, "--from-secret-key", SECRET]
    for _ in range(2):
        done = server.run("import", *source, "--endpoint", f"http://{server.s3}")
        assert done.returncode == 0 and "s3:ObjectAccessed:*" in done.stderr, done.stdout + done.stderr
    stop_minio()
    for ours, theirs in zip(observe(broker, s3_client(server.s3)), expected, strict=True):
        assert ours == theirs, f"\nminikv: {json.dumps(ours, sort_keys=True)}\nMinIO:  {json.dumps(theirs, sort_keys=True)}"
    return f"{len(expected)} messages match MinIO's"


def replacement(deployment: Deployment) -> str:
    """The same variables and one import replace a MinIO with a versioned, encrypted bucket, a user and a broker."""
    deployment.variables |= {"MINIO_KMS_SECRET_KEY": "main:" + base64.b64encode(os.urandom(32)).decode(), "MINIO_KMS_AUTO_ENCRYPTION": "on"}
    broker, (address, stop_minio) = deployment.broker, deployment.minio("minio-replaced")
    for line in (
        "mb --with-versioning store/app",
        "encrypt set sse-kms main store/app",
        f"event add store/app {deployment.arn} --event put",
        f"admin user add store application {SECRET}",
        "admin policy attach store readwrite --user application",
    ):
        deployment.mc(address, line)

    def put(s3: Any, key: str) -> None:
        written = s3.put_object(Bucket="app", Key=key, Body=key)
        (message,) = until("the event arrives", broker.receive, 90, 0.1)
        assert written["ServerSideEncryption"] == "aws:kms" and written["VersionId"] in str(message), (written, message)

    def sync(endpoint: str) -> str:
        line = ["aws", "--endpoint-url", f"http://{endpoint}", "s3", "sync", "s3://app", f"{broker.home}/synced"]
        return subprocess.check_output(line, env=deployment.variables | {"AWS_DEFAULT_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true"}, text=True)

    old = s3_client(address, "application")
    for key in "a", "a", "b":
        put(old, key)
    old.delete_object(Bucket="app", Key="b")
    versions = history(old, "app", 1)
    assert "download" in sync(address)
    server = deployment.minikv("replacement")
    done = server.run("import", "--from", f"http://{address}", "--preserve", "--iam", "--endpoint", f"http://{server.s3}")
    assert done.returncode == 0, done.stdout + done.stderr
    stop_minio()
    new = s3_client(server.s3, "application")
    assert history(new, "app", 1) == versions and sync(server.s3) == ""
    assert new.get_object(Bucket="app", Key="a", VersionId=versions[1]["VersionId"])["Body"].read() == b"a"
    put(new, "c")
    return f"{len(versions)} versions are identical, and events continue"


def objects(deployment: Deployment) -> str:
    """Consumers and listeners get MinIO's events for every kind of object."""
    broker, port = deployment.broker, free_port()
    deployment.variables["MINIO_KMS_SECRET_KEY"] = "main:" + base64.b64encode(os.urandom(32)).decode()
    # With a queue, MinIO delays each event by seconds.
    del deployment.variables[f"MINIO_NOTIFY_{broker.kind.upper()}_QUEUE_DIR_PRIMARY"]
    # MinIO accepts SSE-C only with TLS.
    certs = shutil.copytree(broker.home / ".minio/certs", broker.home / "minio-certs")
    shutil.copy(broker.home / "server.crt", certs / "public.crt")
    shutil.copy(broker.home / "server.key", certs / "private.key")
    variables = {"MINIO_BROWSER": "off", "MINIO_COMPRESSION_ENABLE": "on", "MINIO_COMPRESSION_ALLOW_ENCRYPTION": "on"}
    line = ["minio", "server", "minio-objects", "--address", f"{HOST}:{port}", "--certs-dir", str(certs)]
    deployment.cleanup.callback(broker.spawn(line, port, deployment.variables | variables).close)
    deployment.variables["MINIKV_SSE_C_OVER_HTTP"] = "true"
    server = deployment.minikv("objects")
    clients = s3_client(server.s3), s3_client(f"{HOST}:{port}", ca=f"{broker.home}/ca.crt")
    rules = {"QueueConfigurations": [{"QueueArn": deployment.arn, "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}]}
    until("MinIO is ready", lambda: f"https://{HOST}:{port}" in (broker.home / "minio.log").read_text())
    for s3 in clients:
        for bucket in BUCKETS:
            s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
            s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=rules)
    server.command("bucket", "compression", "compressed", "zstd")
    count = 0
    for ours, theirs in zip(*(map(comparable, events(broker, s3, (ROOT, SECRET))) for s3 in clients), strict=True):
        assert ours == theirs, f"\nminikv: {json.dumps(ours, sort_keys=True)}\nMinIO:  {json.dumps(theirs, sort_keys=True)}"
        count += 1
    return f"{count} messages match MinIO's"


def oversized(deployment: Deployment) -> str:
    """An event above the broker's size limit is reported, and the next event of its key arrives."""
    server = deployment.minikv("oversized")
    deployment.add_bucket(server.s3, "large")
    s3 = s3_client(server.s3)
    for length in 4000, 6000, 1:
        s3.put_object(Bucket="large", Key="a.jpg", Body=bytes(length), Metadata={"quotes": '"' * (length // 3)}, CacheControl="x" * (length // 3 + 1))
    (message,) = until("the small event arrives", deployment.broker.receive, 60)
    dropped = server.command("target", "ls")["dropped"]
    assert (record_of(message)["s3"]["object"]["size"], dropped["count"]) == (1, 2), (message, dropped)
    assert "large/a.jpg" in server.log.read_text() and "too large" in server.run("target", "ls").stdout
    return "2 events dropped and reported"


def discarded(deployment: Deployment) -> str:
    """Mosquitto does not announce its `message_size_limit`. With each QoS, an event above it is reported, and the next one arrives."""
    broker = deployment.broker
    assert isinstance(broker, Mosquitto)
    broker.restart_with("message_size_limit 2000")
    deployment.cleanup.callback(broker.restart_with, Mosquitto.limit)
    for qos in "12":
        deployment.variables["MINIO_NOTIFY_MQTT_QOS_PRIMARY"] = qos
        server = deployment.minikv(f"discarded{qos}")
        deployment.add_bucket(server.s3, "large")
        for length in 1500, 1:
            s3_client(server.s3).put_object(Bucket="large", Key="a.jpg", Body=bytes(length), Metadata={"note": "x" * length})
        (message,) = until("the small event arrives", broker.receive, 60)
        listed = server.command("target", "ls")
        assert record_of(message)["s3"]["object"]["size"] == 1 and (listed.get("dropped") or {}).get("count") == 1, (message, listed)
        server.kill()
    return "1 event dropped and reported with each QoS"


def quota(deployment: Deployment) -> str:
    """Kafka stores each event once, even if a pause is longer than minikv's timeout."""
    broker, server = deployment.broker, deployment.minikv("throttled")
    assert isinstance(broker, Kafka)
    deployment.add_bucket(server.s3, "slow")
    broker.set_quota(300)
    deployment.cleanup.callback(broker.set_quota, 1 << 30)
    s3, keys, started = s3_client(server.s3), [f"{number:02}.jpg" for number in range(30)], time.monotonic()
    for key in keys:
        s3.put_object(Bucket="slow", Key=key)
    stored: list[str] = []

    def count() -> int:
        stored.extend(record_of(message)["s3"]["object"]["key"] for message in broker.receive())
        return len(stored)

    until("the events arrive", lambda: count() >= len(keys))
    seconds = time.monotonic() - started
    poll(lambda: count() > len(keys), 15)
    assert sorted(stored) == keys and seconds > 10, (seconds, stored)
    return f"{len(keys)} records in {seconds:.0f} s"


class Load:
    """Overwrites a few keys. The size of each write is its sequence number for that key."""

    def __init__(self, broker: Broker, address: str) -> None:
        self.broker, self.s3, self.stopping, self.running = broker, s3_client(address), threading.Event(), threading.Event()
        self.writes: list[tuple[str, int]] = []
        self.events: list[tuple[str, int]] = []
        self.seconds: list[float] = []
        self.failures = 0

    def write(self, key: str) -> None:
        size = 0
        while not self.stopping.wait(0.05):
            if not self.running.is_set():
                continue
            size, started = size + 1, time.monotonic()
            try:
                self.s3.put_object(Bucket="load", Key=key, Body=bytes(size))
            except botocore.exceptions.ClientError:
                self.failures += 1
                continue
            self.seconds.append(time.monotonic() - started)
            self.writes.append((key, size))

    def advance(self) -> float:
        """Waits for 60 more writes, and returns their median latency in milliseconds."""
        start = len(self.seconds)
        self.running.set()
        until("writes succeed", lambda: len(self.seconds) >= start + 60)
        return statistics.median(self.seconds[start:]) * 1000

    def missing(self) -> set[tuple[str, int]]:
        for message in self.broker.receive():
            record = record_of(message)
            if record["s3"]["bucket"]["name"] == "load":
                self.events.append((record["s3"]["object"]["key"], record["s3"]["object"]["size"]))
        return set(self.writes) - set(self.events)

    def drain(self) -> None:
        self.running.clear()
        until("every write has an event", lambda: not self.missing(), 240)


def invitation(node: Server, *arguments: str) -> str:
    done = node.run("cluster", "token", "--join-only", "--data-dir", node.name, *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def crashes(deployment: Deployment) -> str:
    """No event is lost or reordered when the broker hangs and is killed, and the delivering node is killed."""
    broker, nodes = deployment.broker, [deployment.minikv("node-1")]
    for name in "node-2", "node-3":
        nodes.append(deployment.minikv(name, "--join=" + invitation(nodes[0])))

    def leader() -> Server | None:
        status = json.loads(nodes[0].run("cluster", "status", "--json", "--data-dir", nodes[0].name).stdout)
        if not all(group["settled"] and len(group["members"]) == 3 and group.get("leader") for group in status["groups"]):
            return None
        address = next(node["address"] for node in status["nodes"] if node["id"] == status["groups"][0]["leader"])
        return next(node for node in nodes if node.rpc == address)

    until("the cluster has settled", leader, interval=2)
    deployment.add_bucket(nodes[0].s3, "load")
    token = invitation(nodes[0], "--role", "gateway")
    load = Load(broker, deployment.minikv("gateway", "--role", "gateway", f"--join={token}").s3)
    with ThreadPoolExecutor(4) as pool, ExitStack() as stack:
        stack.callback(load.stopping.set)
        writers = [pool.submit(load.write, f"{number}.jpg") for number in range(4)]
        healthy = load.advance()
        until("events arrive", lambda: (load.missing(), load.events)[1])
        if not broker.is_durable:
            load.drain()
        broker.daemon.freeze()
        frozen = load.advance()
        broker.daemon.close()
        dead = load.advance()
        load.running.clear()
        broker.start()
        load.drain()
        load.advance()
        victim = until("group 0 has a leader", leader)
        assert victim
        victim.kill()
        load.advance()
    for writer in writers:
        writer.result()
    load.drain()
    firsts = list(dict.fromkeys(load.events))
    assert sorted(firsts, key=lambda event: event[0]) == sorted(firsts), "a key's events are out of order"
    assert max(frozen, dead) < 10 * healthy + 500, "writes waited for the broker"
    return (
        f"{len(load.writes)} writes ({load.failures} more failed), none lost, {len(load.events) - len(firsts)} duplicates; "
        f"PUT p50 {healthy:.0f} ms, {frozen:.0f} ms with the broker frozen, {dead:.0f} ms with it dead"
    )


def connections(deployment: Deployment) -> str:
    """Valid settings work, others fail with their cause, and no secret is shown."""
    broker, server, count = deployment.broker, deployment.minikv("single", "--log", "debug"), 0
    for url, options, error in broker.cases():
        files = [f"--set-file={name}={broker.write(f'option-{name}', value)}" for name, value in options.items() if value]
        done = server.run("target", "test", server.command("target", "add", "case", "--url", url, *files)["target"])
        context = f"{url} with {list(options)}: {done.stderr}"
        assert (done.returncode == 0) == (error is None) and "canary" not in done.stderr, context
        assert re.search(error or "", done.stderr, re.IGNORECASE), context
        if os.environ.get("VERBOSE"):
            print(context.strip())
        count += 1
    assert not re.search("canary|PRIVATE KEY", server.log.read_text() + server.run("target", "ls", "--json").stdout)
    return f"{count} cases"


def repeats(deployment: Deployment) -> str:
    """An event replaces any entry of the hash, except that of a newer event."""
    broker, server = deployment.broker, deployment.minikv("repeats")
    assert isinstance(broker, RedisHash)
    deployment.add_bucket(server.s3, "late")
    s3 = s3_client(server.s3)

    def entry(year: int) -> str:
        return json.dumps({"Records": [{"eventTime": f"{year}-01-01T00:00:00.000Z", "s3": {"object": {"sequencer": "17F0000000000000"}}}]})

    entries = {"newer.jpg": entry(2999), "from-minio.jpg": entry(2020), "foreign.jpg": "text"}
    broker.client.hset("events", mapping={f"late/{key}": value for key, value in entries.items()})
    for key in entries:
        s3.put_object(Bucket="late", Key=key)
    until("older entries are replaced", lambda: sum("eTag" in value for value in broker.client.hmget("events", [f"late/{key}" for key in entries])) >= 2)
    s3.delete_object(Bucket="late", Key="from-minio.jpg")
    s3.delete_object(Bucket="late", Key="newer.jpg")
    s3.delete_object(Bucket="late", Key="foreign.jpg")
    until("only the newer entry remains", lambda: dict(broker.client.hscan_iter("events", "late/*")) == {"late/newer.jpg": entries["newer.jpg"]})
    broker.client.hdel("events", "late/newer.jpg")
    return "the newer entry is kept"


TESTS: dict[str, Callable[[Deployment], str]] = {
    test.__name__: test for test in (migration, replacement, objects, oversized, discarded, quota, crashes, connections, repeats)
}
ONLY_WITH = {"discarded": "mqtt", "objects": "redis", "quota": "kafka", "repeats": "redis-hash"}


def test_broker(binary: str, name: str, tests: list[str]) -> list[bool]:
    home, results = Path(tempfile.mkdtemp(prefix=f"minikv-{name}-")), []
    make_certificates(home)
    (home / ".minio/certs/CAs").mkdir(parents=True)
    shutil.copy(home / "ca.crt", home / ".minio/certs/CAs")
    with ExitStack() as outer:
        broker = BROKERS[name](home, outer)
        broker.start()
        for test in (test for test in TESTS if test in tests):
            if (test == "oversized" and not broker.limits_size) or ONLY_WITH.get(test, name) != name:
                continue
            if test in ("replacement", "crashes") and not broker.keeps_all:
                print(f"skipped: {name} {test}: the broker does not keep every event")
                continue
            try:
                with ExitStack() as cleanup:
                    print(f"ok {name} {test}: {TESTS[test](Deployment(binary, broker, cleanup))}", flush=True)
                results.append(True)
            except (AssertionError, subprocess.CalledProcessError):
                print(f"FAILED {name} {test}; the logs are in {home}\n{traceback.format_exc(-2)}", flush=True)
                results.append(False)
    if all(results):
        shutil.rmtree(home)
    return results


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("brokers", nargs="*", default=list(BROKERS), help=", ".join(BROKERS))
    parser.add_argument("--only", nargs="+", choices=TESTS, default=list(TESTS))
    given = parser.parse_args()
    results = [result for name in given.brokers for result in test_broker(given.binary, name, given.only)]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not all(results))
