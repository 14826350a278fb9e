"""Runs the launcher for a shell benchmark: shell.py node|starting-node|cluster BINARY HOME PORT [WRAPPER...] -- [FLAG...]

Writes to descriptor 3 the ID of the (first) server, and the time of its launch in ns.
Ends when a single server does, and stops its servers on SIGTERM.
"""

import os
import signal
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from shared import launcher


def main(kind: str, binary: str, directory: str, first_port: str, *words: str) -> None:
    home, port, split = Path(directory), int(first_port), words.index("--")
    wrapper, flags = words[:split], [f"--data-dir={home}/store", f"--rpc-addr=127.0.0.1:{port + 2}", *words[split + 1 :]]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    # The script exports the keys, and MinIO's variables would change the server's defaults.
    launcher.ENVIRONMENT.clear()
    with ExitStack() as stack:
        launched = time.time_ns()
        if kind == "cluster":
            (home / "cluster").mkdir()
            pid = stack.enter_context(launcher.dev_cluster(binary, home / "cluster", port=port))[0].pid
        elif kind == "node":
            pid = stack.enter_context(launcher.minikv(binary, home, *flags, port=port, wrapper=wrapper)).pid
        else:
            pid = stack.enter_context(launcher.process([*wrapper, *launcher.server_line(binary, port, port + 1), *flags], home / "log"))
        os.write(3, f"{pid} {launched}\n".encode())
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except launcher.BenchError as error:
        sys.exit(f"error: {error}")
