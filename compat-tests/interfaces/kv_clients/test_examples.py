"""The four example programs give exact results while nodes and clients are killed, frozen and cut off.

Each program runs in both languages at once, on a fourth host, over TLS. A fault lasts until every program has made progress despite it.
The seed repeats the faults, but not their timing.
"""

import json
import random
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count

from faults.accidents.disk import execute
from faults.distance.client import ACCESS, SECRET
from faults.distance.lab import Lab
from faults.distance.network import Host
from faults.distance.node import Node
from faults.distance.threads import together
from harness import until

from .programs import CLIENTS, PATIENCE, SUFFIXES, Driver, Program

EXAMPLES = "counter", "election", "job_queue", "config_watcher"
MAX_EXAMPLE_LINES = 25


@contextmanager
def dropping(host: Host, *destinations: Host) -> Iterator[None]:
    def route(action: str) -> None:
        with host.entered():
            for destination in destinations:
                execute("ip", "route", action, "blackhole", destination.address)

    route("add")
    yield
    route("del")


class Application:
    """The examples, and their input."""

    def __init__(self, lab: Lab, nodes: list[Node], seed: int) -> None:
        self.host, self.random, self.is_done = lab.hosts[3], random.Random(seed), threading.Event()
        ca = lab.home / "ca.pem"
        ca.write_text("".join(path.read_text() for path in lab.home.glob("*/data/tls/ca.pem")))
        variables = {"PATH": lab.environment["PATH"], "AWS_ACCESS_KEY_ID": ACCESS, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_CA_BUNDLE": str(ca)}
        endpoints = [f"https://{node.http}" for node in nodes]
        with self.host.entered():
            self.programs = {name: [Program(lab.cleanup, lab.home, language, name, variables, *endpoints) for language in SUFFIXES] for name in EXAMPLES}
            self.configurer, self.producer = (Driver(lab.cleanup, lab.home, language, variables) for language in SUFFIXES)
        for driver in self.configurer, self.producer:
            driver("connect", endpoints=endpoints)
        self.jobs, self.numbers = 0, {program: 0 for program in self.programs["counter"]}
        self.configurations: list[dict[str, str]] = [{}]

    def configure(self) -> None:
        """Every transaction writes `version`, so a view must equal one of the configurations."""
        while not self.is_done.wait(0.15):
            names = self.random.sample("abcdefgh", 4)
            put = dict.fromkeys(["version", *names[1:]], str(len(self.configurations)))
            self.configurations.append({name: value for name, value in (self.configurations[-1] | put).items() if name != names[0]})
            self.configurer("transact", put={f"kv/config/{name}": value.encode().hex() for name, value in put.items()}, delete=[f"kv/config/{names[0]}"])

    def produce(self) -> None:
        while not self.is_done.wait(0.3):
            self.producer("put", key=f"kv/jobs/{self.jobs}", value=f"job {self.jobs}".encode().hex(), expect=False)
            self.jobs += 1

    def feed_counters(self) -> None:
        while not self.is_done.wait(0.1):
            for program, sent in self.numbers.items():
                if sent - len(program.lines()) < 3:
                    program.send(f"{program.name}-{sent}")
                    self.numbers[program] += 1

    def lines(self, name: str) -> list[list[str]]:
        return [line.split() for program in self.programs[name] for line in program.lines()]

    def kills(self, name: str) -> int:
        """A killed program may not have printed its last write."""
        return sum(program.kills for program in self.programs[name])

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        def check() -> object:
            assert not self.is_done.is_set(), "the load has failed"
            for programs in self.programs.values():
                for program in programs:
                    program.process.assert_running()
            return holds()

        until(what, check, PATIENCE, 0.1)

    def wait_for_progress(self) -> None:
        """Waits for the results of input that is yet to be sent."""
        numbers, version, jobs, rounds = dict(self.numbers), len(self.configurations), self.jobs, len(self.lines("election"))
        self.wait("both counters count", lambda: all(len(program.lines()) > sent for program, sent in numbers.items()))
        self.wait("a new job is finished", lambda: any(int(line[1]) > jobs for line in self.lines("job_queue")))
        self.wait("there is a leader", lambda: len(self.lines("election")) > rounds + 2)
        self.wait("both watchers see a change", lambda: self.watchers_have_seen(version))

    def watchers_have_seen(self, version: int) -> bool:
        return all(program.lines() and int(json.loads(program.lines()[-1]).get("version", 0)) >= version for program in self.programs["config_watcher"])

    def leader(self) -> Program:
        return max(self.programs["election"], key=lambda program: int(program.lines()[-1].split()[1]) if program.lines() else 0)

    def check_counter(self) -> None:
        for program, sent in self.numbers.items():
            program.wait_for_lines(sent)
        total = sum(self.numbers.values())
        numbers = sorted(int(number) for number, _ in self.lines("counter"))
        assert numbers == list(range(1, total + 1)), f"{total} lines got {len(set(numbers))} different numbers, up to {numbers[-1]}"
        assert bytes.fromhex(self.producer("get", key="kv/counter")[1]) == str(total).encode()

    def check_election(self) -> None:
        terms = sorted((int(line[1]), line[-1]) for line in self.lines("election"))
        assert len(dict(terms)) == len(terms), "two leaders counted the same round"
        assert terms == sorted(terms, key=lambda pair: pair[1]), "a leader wrote after its successor"
        assert terms[-1][0] - len(terms) <= self.kills("election"), "rounds are missing"
        assert all(program.lines() for program in self.programs["election"]), "a client never led"

    def check_job_queue(self) -> None:
        until("all jobs are finished", lambda: not self.producer("range", key="kv/jobs/") and not self.producer("range", key="kv/claims/"), PATIENCE)
        results = {key: bytes.fromhex(value).decode() for key, value, _ in self.producer("range", key="kv/results/")}
        assert results == {f"kv/results/{job}": f"JOB {job}" for job in range(self.jobs)}
        finished = [name for _, name in self.lines("job_queue")]
        assert len(set(finished)) == len(finished), "a job was finished twice"
        assert self.jobs - len(finished) <= self.kills("job_queue"), "a worker finished a job without knowing it"

    def check_config_watcher(self) -> None:
        until("both watchers see the last change", lambda: self.watchers_have_seen(len(self.configurations) - 1), PATIENCE)
        for program in self.programs["config_watcher"]:
            views = [json.loads(line) for line in program.lines()]
            versions = [int(view.get("version", 0)) for view in views]
            assert versions == sorted(versions), f"{program.name} went back in time"
            for view, version in zip(views, versions, strict=True):
                assert view == self.configurations[version], f"{program.name} saw {view}, which is not {self.configurations[version]}"


class Faults:
    def __init__(self, nodes: list[Node], application: Application) -> None:
        self.nodes, self.application = nodes, application
        # Clients move to the next node when theirs fails, and so do the faults.
        self.victims = (nodes[turn % len(nodes)] for turn in count())

    def kill_node(self) -> None:
        node = next(self.victims)
        # The responses to the last writes are lost.
        with dropping(node.host, self.application.host):
            time.sleep(0.5)
            node.kill()
        self.application.wait_for_progress()
        node.start()

    def freeze_node(self) -> None:
        process = next(self.victims).running_process()
        process.freeze()
        self.application.wait_for_progress()
        process.send_signal(signal.SIGCONT)

    def partition_node(self) -> None:
        """Clients still reach the node."""
        node = next(self.victims)
        with dropping(node.host, *(other.host for other in self.nodes if other is not node)):
            self.application.wait_for_progress()

    def freeze_leader_and_worker(self) -> None:
        programs = self.application.leader(), self.application.programs["job_queue"][self.application.jobs % 2]
        for program in programs:
            program.process.freeze()
        until("the other candidate leads", lambda: self.application.leader() is not programs[0], PATIENCE)
        for program in programs:
            program.thaw()

    def kill_leader_and_worker(self) -> None:
        for program in self.application.leader(), self.application.programs["job_queue"][self.application.jobs % 2]:
            program.kill()
            with self.application.host.entered():
                program.start()

    def inflict(self, seed: int, rounds: int) -> None:
        choices = random.Random(seed)
        faults = [self.kill_node, self.freeze_node, self.partition_node, self.freeze_leader_and_worker, self.kill_leader_and_worker] * rounds
        self.application.wait_for_progress()
        for fault in choices.sample(faults, len(faults)):
            time.sleep(choices.random())
            began = time.monotonic()
            fault()
            self.application.wait_for_progress()
            print(f"  {fault.__name__}: {time.monotonic() - began:.0f} s", flush=True)


def results_are_exact_under_faults(lab: Lab, seed: int, rounds: int) -> None:
    for path in CLIENTS.glob("*/examples/*.*"):
        assert path.stem in EXAMPLES and len(path.read_text().splitlines()) <= MAX_EXAMPLE_LINES, path
    nodes = lab.cluster()
    for node in nodes:
        node.stop()
        node.options.append("--tls=auto")
        node.start()
    application = Application(lab, nodes, seed)

    def until_done(job: Callable[[], None]) -> Callable[[], None]:
        def run() -> None:
            try:
                job()
            finally:
                application.is_done.set()

        return run

    together(*map(until_done, [application.configure, application.produce, application.feed_counters, lambda: Faults(nodes, application).inflict(seed, rounds)]))
    application.check_counter()
    application.check_election()
    application.check_job_queue()
    application.check_config_watcher()
    print(" ", ", ".join(f"{name}: {len(application.lines(name))} lines" for name in EXAMPLES))
