"""The guarantees of harness.py and harness.sh, with Python's HTTP server in place of minikv. Run it with pytest."""

import subprocess
import sys
from pathlib import Path

import pytest

from harness import PORT_BLOCKS, Process, free_port, is_listening, until

HERE = Path(__file__).parent
SERVE = f"{sys.executable} -m http.server --bind 127.0.0.1"
# Each prints the port of its server, and ends when its input does.
PYTHON = f"from harness import *; port = free_port(); Process(f'{SERVE} {{port}}'.split(), Path('log'), {{}}); print(port, flush=True); open(0).read()"
SHELL = f"TMPDIR=.; source {HERE}/harness.sh; spawn log {SERVE} $port; echo $port; read"


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("line", [[sys.executable, "-c", PYTHON], ["bash", "-c", SHELL]])
def test_a_server_ends_with_its_test(line: list[str], is_killed: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(HERE))
    with subprocess.Popen(line, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as test:
        assert test.stdout
        port = int(test.stdout.readline())
        until("the server listens", lambda: is_listening(port), 60)
        if is_killed:
            test.kill()
    until("the server has ended", lambda: not is_listening(port), 60)


def test_ports_are_reserved_before_they_are_used() -> None:
    first = free_port(PORT_BLOCKS.step)
    other = f"import harness; harness.PORT_BLOCKS = range({first}, {first + 1}); harness.free_port()"
    assert b"no block of ports" in subprocess.run([sys.executable, "-c", other], cwd=HERE, capture_output=True, check=False).stderr


@pytest.mark.parametrize(("script", "seconds", "message"), [("exit 3", 60, "has exited with code 3"), ("sleep 60", 0, "is not ready")])
def test_a_failed_start_shows_the_log(script: str, seconds: int, message: str, tmp_path: Path) -> None:
    (tmp_path / "log").write_text("the cause")
    with Process(["sh", "-c", script], tmp_path / "log", {}) as process, pytest.raises(AssertionError, match=f"{message}.*\nthe cause"):
        process.ready_when(lambda: False, seconds)


def test_a_failed_start_ends_a_script_with_the_log() -> None:
    script = "source harness.sh; spawn $scratch/log echo the cause; ready_when false; true"
    done = subprocess.run(["bash", "-c", script], cwd=HERE, capture_output=True, check=False)
    assert done.returncode == 1 and b"the cause" in done.stderr
