"""One seed of replication: if nothing is waiting, failed or skipped, the site has everything that the rules select."""

import json
import threading
import time
from contextlib import closing
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from harness import until
from other_stores.model import state
from other_stores.model.operations import ENCRYPTION, KEYS, Operations, lock_configuration
from other_stores.model.stores import Bucket, Link, Stores


@dataclass(frozen=True)
class Rule:
    prefix: str
    has_tag: bool
    markers: bool
    existing: bool
    deletes: bool
    enabled: bool = True

    def xml(self, priority: int, bucket: str) -> str:
        def status(is_on: bool) -> str:
            return f"<Status>{'Enabled' if is_on else 'Disabled'}</Status>"

        selection = f"<Prefix>{self.prefix}</Prefix>"
        if self.has_tag:
            selection = f"<And>{selection}<Tag><Key>copy</Key><Value>yes</Value></Tag></And>"
        parts = {"DeleteMarkerReplication": self.markers, "ExistingObjectReplication": self.existing} | ({"DeleteReplication": True} if self.deletes else {})
        options = "".join(f"<{name}>{status(is_on)}</{name}>" for name, is_on in parts.items())
        destination = f"<Destination><Bucket>arn:minikv:replication::{bucket}:{bucket}</Bucket></Destination>"
        return f"<Rule><ID>rule-{priority}</ID><Priority>{priority}</Priority>{status(self.enabled)}<Filter>{selection}</Filter>{options}{destination}</Rule>"

    def selects(self, key: str, version: state.Version) -> bool:
        return key.startswith(self.prefix) and (not self.has_tag or version.tags.get("copy") == "yes")


def random_rule(random: Random) -> Rule:
    prefix, has_tag = random.choice(["", "", "a", "b/"]), random.random() < 0.25
    return Rule(prefix, has_tag, not has_tag and random.random() < 0.7, random.random() < 0.6, not has_tag and random.random() < 0.5)


class Status:
    """Shares one call of `replication status` among the seeds that run at the same time."""

    def __init__(self, stores: Stores) -> None:
        self.stores, self.lock, self.begun = stores, threading.Lock(), 0.0
        self.lines: dict[str, dict[str, Any]] = {}

    def of(self, bucket: str) -> dict[str, Any]:
        now = time.monotonic()
        with self.lock:
            if self.begun < now:
                time.sleep(0.5)
                self.begun = time.monotonic()
                self.lines = {line["bucket"]: line for line in map(json.loads, self.stores.command("replication", "status", "--json").splitlines())}
            return self.lines[bucket]


def without_idle_markers(keys: dict[str, list[state.Version]]) -> dict[str, list[state.Version]]:
    """MinIO does not create a delete marker that would hide nothing."""
    kept = {key: [it for before, it in zip([None, *versions], versions, strict=False) if it.body is not None or (before and before.body is not None)] for key, versions in keys.items()}
    return {key: versions for key, versions in kept.items() if versions}


def assert_replicated(source: Bucket, site: Bucket, rules: list[Rule], is_mirror: bool) -> None:
    ours, theirs = state.versions(source), state.versions(site)
    if not site.http:
        ours, theirs = without_idle_markers(ours), without_idle_markers(theirs)
    for key in KEYS:
        rest = iter(theirs.get(key, []))
        for version in ours.get(key, []):
            rule = next((rule for rule in reversed(rules) if rule.selects(key, version)), None)
            if rule and (rule.markers or version.body is not None):
                is_there = any(replica == version and replica.is_encrypted >= version.is_encrypted for replica in rest)
                assert is_there, f"{key} lacks {version}\nsource: {ours.get(key)}\nsite:   {theirs.get(key)}"
        assert not is_mirror or ours.get(key) == theirs.get(key), f"{key}\nsource: {ours.get(key)}\nsite:   {theirs.get(key)}"
    assert not state.public_paths(site, KEYS), "the site is public"


def run(stores: Stores, status: Status, seed: int, log: list[str]) -> int:
    """Returns how often the stores were compared."""
    random = Random(seed)
    source, site = stores.buckets(f"replica-{seed}")
    has_lock, gets_lock_later = random.choice([(False, False), (False, False), (True, False), (True, bool(site.http))])
    source.create(True, has_lock)
    site.create(True, has_lock and not gets_lock_later)
    change = Operations(source, random, has_lock, log)
    # A mirror's only rule selects everything, so the site must have nothing else.
    is_mirror = random.random() < 0.4
    rules = [Rule("", False, True, True, True)] if is_mirror else [random_rule(random) for _ in range(random.randrange(1, 3))]
    hazards = [change.put_with_customer_key] + [change.shorten_retention] * has_lock if random.random() < 0.2 else []
    compared = 0

    def put_rules() -> None:
        log.append(f"rules: {rules}")
        document = "".join(rule.xml(priority, source.name) for priority, rule in enumerate(rules))
        until("the rules are accepted", lambda: source.call("PUT", "?replication", f"<ReplicationConfiguration><Role/>{document}</ReplicationConfiguration>").status == 200, 30)

    def edit_rule() -> None:
        at = random.randrange(len(rules))
        rules[at] = replace(rules[at], enabled=not rules[at].enabled) if is_mirror or random.random() < 0.5 else random_rule(random)
        put_rules()

    def change_site() -> None:
        method = random.choice(["PUT", "DELETE"])
        log.append(f"{method} the site's default encryption")
        site.must(method, "?encryption", ENCRYPTION if method == "PUT" else "")

    def settled() -> bool:
        """Waits for the backlog, and compares the stores if the status claims that they agree."""
        nonlocal compared
        link.is_down = False
        line: dict[str, Any] = {}

        def is_idle() -> bool:
            line.update(status.of(source.name))
            return line["waiting"] == 0 or not any(rule.enabled for rule in rules)

        try:
            until("nothing is waiting", is_idle, 240, 0)
        finally:
            log.append(f"status: {line}")
        if line["waiting"] or line["failed"] or line.get("skipped") or line.get("disabled_rules"):
            return False
        assert_replicated(source, site, rules, is_mirror)
        compared += 1
        return True

    with closing(Link(site.address)) as link:

        def toggle_outage() -> None:
            link.is_down = not link.is_down
            log.append(f"the site is down: {link.is_down}")

        stores.command("site", "add", source.name, "--endpoint", link.url, "--access-key", "root-user", "--secret-key-file", "secret")
        for _ in range(random.choice([0, 6])):
            change.change_object()
        put_rules()
        for _ in range(3):
            for _ in range(random.randrange(3, 20)):
                random.choice([change.change_object] * 20 + [edit_rule, toggle_outage] * 2 + [change_site] + hazards)()
                time.sleep(random.choice([0, 0, 0.05]))
            settled()
        rules[:] = [replace(rule, enabled=True) for rule in rules]
        put_rules()
        if gets_lock_later:
            site.must("PUT", "?object-lock", lock_configuration())
            time.sleep(5)
        if not settled():
            stores.command("replication", "resync", source.name)
            assert settled() or not is_mirror or hazards or has_lock, "the mirror never becomes complete"
        source.must("DELETE", "?replication")
    return compared
