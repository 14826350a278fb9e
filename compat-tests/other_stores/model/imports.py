"""One seed of imports: if one exits with code 0, the destination equals the source, and is no more public."""

import subprocess
import time
from contextlib import closing
from random import Random

from other_stores.model import state
from other_stores.model.operations import KEYS, Operations
from other_stores.model.stores import Bucket, Link, Stores

LOCAL_KEY = "local"


def assert_equal(source: Bucket, copy: Bucket, preserves: bool, output: str) -> None:
    theirs, ours = state.versions(source), state.versions(copy)
    ours.pop(LOCAL_KEY, None)
    for key in sorted({*theirs, *ours}):
        assert theirs.get(key) == ours.get(key), f"{key}\nsource: {theirs.get(key)}\ncopy:   {ours.get(key)}"
        for one, other in zip(theirs[key], ours[key], strict=True):
            assert other.is_encrypted or not one.is_encrypted, (key, one)
            assert not preserves or (one.id, one.history[0]) == (other.id, other.history[0]), (key, one, other)
            assert not preserves or one.body is None or one.history == other.history, (key, one, other)
    wanted = state.settings(source)
    # Like a client's key, a setting that only the destination has ever had is no conflict. It must be named.
    own = [line for line in output.splitlines() if "not set at the source, but still active at the destination" in line]
    differences = {name: value for name, value in state.settings(copy).items() if value != wanted[name]}
    assert len(differences) <= len(own) and not any(wanted[name] for name in differences), (wanted, differences)
    assert state.keys_with_ttl(source, KEYS) == state.keys_with_ttl(copy, KEYS), "the TTLs differ"
    public, public_here = state.public_paths(source, KEYS), state.public_paths(copy, KEYS)
    assert public_here == public or (differences and public_here < public), "anonymous access differs"


def run(stores: Stores, seed: int, log: list[str]) -> int:
    """Returns how often the stores were compared."""
    random = Random(seed)
    copy, source = stores.buckets(f"import-{seed}")
    is_versioned, has_lock = random.choice([(False, False), (True, False), (True, False), (True, True)])
    preserves = random.random() < 0.5
    source.create(is_versioned, has_lock)
    change = Operations(source, random, has_lock, log)
    usual = [change.change_object] * 12 + [change.change_setting] * 5 + [change.change_ttl] + [change.change_versioning] * (is_versioned and not has_lock)
    # No import can undo these. Without them, and without locks, the last one must succeed.
    hazards = [lambda: Operations(copy, random, has_lock, log).change_setting(), change.put_with_customer_key]
    hazards += [change.publish_object] * bool(source.http) + [change.shorten_retention, change.change_default_retention] * has_lock
    has_hazards = random.random() < 0.25
    compared, has_local_key = 0, False

    with closing(Link(source.address)) as link:
        line = [stores.main.binary, "import", "--from", link.url, "--bucket", source.name, *["--preserve"] * preserves]
        line += ["--endpoint", f"http://{stores.main.s3}", "--http-endpoint", f"http://{stores.main.http}"]

        def start(flags: list[str]) -> subprocess.Popen[str]:
            return subprocess.Popen([*line, *flags], env=stores.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

        def finish(process: subprocess.Popen[str], flags: list[str]) -> bool:
            nonlocal compared
            output = process.communicate(timeout=300)[0]
            log.append(f"import {flags}, preserve={preserves}: exit code {process.returncode}\n{output}")
            assert not has_local_key or (copy.call("GET", f"/{LOCAL_KEY}").status == 200 and f"/{LOCAL_KEY}" not in output), "a client's key was touched"
            if process.returncode == 0:
                assert_equal(source, copy, preserves, output)
                compared += 1
            return process.returncode == 0

        def after(pause: float, flags: list[str]) -> bool:
            time.sleep(pause)
            return finish(start(flags), flags)

        for _ in range(5):
            for _ in range(random.randrange(1, 14)):
                random.choice(hazards if has_hazards and random.random() < 0.1 else usual)()
            flags = random.choice([[], ["--delete"]])
            if random.random() < 0.3:
                process = start(flags)
                time.sleep(random.uniform(0.01, 0.3))
                if random.random() < 0.5:
                    process.kill()
                else:
                    link.is_down = True
                    time.sleep(random.uniform(0, 1))
                    link.is_down = False
                finish(process, flags)
            if finish(start(flags), flags) and random.random() < 0.3:
                copy.must("PUT", f"/{LOCAL_KEY}", "written at the destination")
                has_local_key = True
        # --delete refuses an empty source.
        source.must("PUT", "/last", "x")
        flags = ["--delete", "--overwrite"]
        has_converged = any(after(pause, flags) for pause in [0, 1, 4])
        assert has_converged or has_hazards or has_lock, "the import never succeeds"
    return compared
