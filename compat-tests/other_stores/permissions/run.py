"""Compares minikv's decisions with MinIO's, after the same admin calls and after importing MinIO's users.

  PYTHONPATH=compat-tests python -m other_stores.permissions.run MINIKV [--seed N] [--decisions N]

Requires minio-py, slapd, and minio and ldapadd in PATH.
"""

import argparse
import os
import sys
import tempfile
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from random import Random

from harness import Server, free_port, start_minio

from . import anonymous, generate, operations
from .accounts import Accounts, Caller, put_policy
from .client import ROOT, Client, Request
from .generate import Statement
from .intended import INTENDED, INTENDED_FOR_ANONYMOUS, Difference
from .providers import Issuer, start_directory

DECISIONS_PER_CHANGE = 25
DECISIONS_PER_BUCKET_POLICY = 10
IMPORTS = 2
MAX_FAILURES = 20
MINIO_SETTINGS = {"GOMAXPROCS": "1"}


class Comparison:
    """One MinIO and one minikv with the same identity providers."""

    def __init__(self, stack: ExitStack, binary: str, random: Random, has_ldap: bool, counts: Counter[str]) -> None:
        self.binary, self.random, self.counts = binary, random, counts
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        issuer = Issuer(stack, free_port())
        self.folders = [*generate.FOLDERS, issuer.name_in_minio("id-3")]
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.home), "MINIO_ROOT_USER": ROOT.name, "MINIO_ROOT_PASSWORD": ROOT.secret}
        self.environment |= issuer.variables | (start_directory(stack, self.home, free_port()) if has_ldap else {})
        address = f"127.0.0.1:{free_port()}"
        stack.enter_context(start_minio(self.home / "minio", address, self.environment | MINIO_SETTINGS))
        self.minio = self.fill(Client("MinIO", address))
        self.minikv = self.fill(Client("minikv", self.start_minikv(stack, "minikv").s3))
        self.accounts = Accounts(random, [self.minio, self.minikv], issuer, has_ldap)

    def start_minikv(self, stack: ExitStack, name: str) -> Server:
        server = Server(self.binary, self.home, name, self.environment | {"AWS_ACCESS_KEY_ID": ROOT.name, "AWS_SECRET_ACCESS_KEY": ROOT.secret})
        stack.callback(server.kill)
        server.start("--data-dir", name)
        return server

    def fill(self, server: Client) -> Client:
        for bucket in generate.BUCKETS:
            for path in [f"/{bucket}", *(f"/{bucket}/{folder}/kept" for folder in self.folders)]:
                server.require(Request("PUT", path))
        return server

    def decide(self, ours: Client, caller: Caller, request: Request) -> list[bool]:
        return [server.allows(request, caller.key_for(server)) for server in (self.minio, ours)]

    def shrink(self, ours: Client, caller: Caller, request: Request, decisions: list[bool]) -> list[Statement]:
        """Removes each statement that the difference does not depend on, and then restores the policies."""

        def define(name: str, statements: list[Statement]) -> None:
            for server in (self.minio, ours):
                server.require(put_policy(name, statements))

        needed = {name: self.accounts.policies[name] for name in caller.policy_names()}
        for name, statements in needed.items():
            for removed in [statements, *([one] for one in reversed(statements))]:
                fewer = [one for one in needed[name] if one not in removed]
                if fewer != needed[name]:
                    define(name, fewer)
                    if self.decide(ours, caller, request) == decisions:
                        needed[name] = fewer
            define(name, needed[name])
        for name in needed:
            define(name, self.accounts.policies[name])
        return [one for statements in needed.values() for one in statements]

    def compare(self, ours: Client, callers: list[Caller], count: int) -> None:
        for _ in range(count):
            caller, request = self.random.choice(callers), generate.request(self.random, self.folders)
            theirs, is_allowed = decisions = self.decide(ours, caller, request)
            if theirs == is_allowed:
                self.counts[f"{caller.source} {caller.kind}: {'allowed' if is_allowed else 'denied'}"] += 1
                continue
            is_signed_in = caller.key_for(self.minio) is not None
            difference = Difference(caller, request, is_allowed, self.shrink(ours, caller, request, decisions) + caller.restriction, is_signed_in)
            self.record(ours, difference, INTENDED)

    def record(self, ours: Client, difference: Difference, intended: dict[str, Callable[[Difference], bool]]) -> None:
        outcome = next((f"intended: {name}" for name, applies in intended.items() if applies(difference)), "failed")
        self.counts[outcome] += 1
        if outcome == "failed":
            print(f"FAILED  {ours.name}: {difference}", flush=True)
            if self.counts[outcome] >= MAX_FAILURES:
                sys.exit(f"stopped after {MAX_FAILURES} differences")

    def compare_anonymous(self, count: int) -> None:
        for _ in range(0, count, DECISIONS_PER_BUCKET_POLICY):
            for result in anonymous.compare(self.random, [self.minio, self.minikv], DECISIONS_PER_BUCKET_POLICY):
                if isinstance(result, Difference):
                    self.record(self.minikv, result, INTENDED_FOR_ANONYMOUS)
                else:
                    self.counts[f"anonymous: {'allowed' if result else 'denied'}"] += 1

    def compare_operations(self) -> None:
        for outcome, description in operations.compare(self.minio, self.minikv):
            self.counts[outcome] += 1
            if outcome == "failed":
                print(f"FAILED  {description}", flush=True)

    def compare_import(self, name: str, count: int) -> None:
        (self.home / "iam.zip").write_bytes(self.accounts.export())
        with ExitStack() as stack:
            server = self.start_minikv(stack, name)
            imported = self.fill(Client(name, server.s3))
            done = server.run("import", "--iam", "iam.zip")
            assert done.returncode == 0, done.stderr
            # The keys of an LDAP user work once the directory has confirmed the user.
            for caller in self.accounts.callers:
                caller.key_for(imported)
            self.compare(imported, self.accounts.callers + self.accounts.only_in_minio, count)

    def run(self, decisions: int) -> None:
        """A fifth of the decisions are made after an import. Anonymous requests add another tenth."""
        for number in range(IMPORTS):
            for _ in range(0, decisions * 4 // 5 // IMPORTS, DECISIONS_PER_CHANGE):
                self.accounts.change()
                self.compare(self.minikv, self.accounts.callers, DECISIONS_PER_CHANGE)
            self.compare_import(f"import-{number}", decisions // 5 // IMPORTS)
        self.compare_anonymous(decisions // 10)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--decisions", type=int, default=10_000)
    arguments = parser.parse_args()
    manual = (Path(__file__).parents[3] / "docs/reference/minio.md").read_text()
    for name in [*INTENDED, *INTENDED_FOR_ANONYMOUS, *operations.INTENDED.values()]:
        assert f"| {name} |" in manual, f"docs/reference/minio.md does not list {name!r}"
    counts = Counter[str]()
    for has_ldap in (False, True):
        with ExitStack() as stack:
            comparison = Comparison(stack, arguments.binary, Random(f"{arguments.seed} {has_ldap}"), has_ldap, counts)
            comparison.run(arguments.decisions // 2)
            # With LDAP, MinIO has no local users.
            if not has_ldap:
                comparison.compare_operations()
    for outcome, count in sorted(counts.items()):
        print(f"{count:6}  {outcome}")
    for source in ("local", "LDAP", "OpenID Connect", "anonymous"):
        allowed, denied = (sum(n for name, n in counts.items() if name.startswith(source) and name.endswith(end)) for end in ("allowed", "denied"))
        assert min(allowed, denied) > (allowed + denied) / 5, f"too few decisions for {source} users are allowed, or too few are denied"
    print(f"{counts.total() - counts['failed']} passed, {counts['failed']} failed")
    sys.exit(counts["failed"] > 0)


if __name__ == "__main__":
    main()
