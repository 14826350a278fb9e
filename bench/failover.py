"""Measures how long writes pause after `kill -9` of the node that leads the most groups, on three nodes.

Each surviving node has two clients, which write keys of all groups in turn and never retry. The figure of a kill
is the longest write of any client.
"""

import argparse
import itertools
import json
import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness import responds
from kv import VALUE, call, connect, ok
from shared import launcher
from shared.launcher import Server, scratch


def longest_write(node: Server, stop: threading.Event) -> float:
    connection, keys, longest = connect(node.http_port), itertools.count(), 0.0
    while not stop.wait(0.002):
        began = time.perf_counter()
        ok(call(connection, "PUT", f"/kv/v1/kv/{next(keys) % 64}", VALUE))
        longest = max(longest, time.perf_counter() - began)
    return longest


def busiest_leader(binary: str, nodes: list[Server]) -> Server:
    line = [binary, "cluster", "status", "--json", f"--http-endpoint=http://127.0.0.1:{nodes[0].http_port}"]
    status = json.loads(subprocess.run(line, env=launcher.ENVIRONMENT, stdout=subprocess.PIPE, check=False).stdout)
    leaders = [group.get("leader") for group in status["groups"]]
    address = max(status["nodes"], key=lambda node: leaders.count(node["id"]))["address"]
    return next(node for node in nodes if address.endswith(f":{node.http_port + 1}"))


def kill(victim: Server, others: list[Server]) -> float:
    stop = threading.Event()
    with ThreadPoolExecutor(2 * len(others)) as pool:
        clients = [pool.submit(longest_write, node, stop) for node in 2 * others]
        time.sleep(0.3)
        os.kill(victim.pid, signal.SIGKILL)
        time.sleep(0.7)
        stop.set()
        return max(client.result() for client in clients)


def main() -> None:
    parser = argparse.ArgumentParser("bench/run.sh failover", description=__doc__)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--kills", type=int, default=50)
    args = parser.parse_args()
    pauses = []
    with scratch() as home, ExitStack() as stack:
        with launcher.dev_cluster(args.binary, home) as nodes:
            ok(call(connect(nodes[0].http_port), "PUT", "/kv/v1/kv/0", VALUE))
            lines, environments = ({node.port: Path(f"/proc/{node.pid}/{file}").read_text().split("\0")[:-1] for node in nodes} for file in ("cmdline", "environ"))

        def start(node: Server) -> None:
            settings = dict(variable.split("=", 1) for variable in environments[node.port])
            node.pid = stack.enter_context(launcher.process(lines[node.port], home / f"log-{node.port}", settings=settings))

        for node in nodes:
            start(node)
        for _ in range(args.kills):
            for node in nodes:
                launcher.until("all nodes are ready", partial(responds, f"http://127.0.0.1:{node.http_port}/readyz"), 0.1)
            # Lets the restarted node catch up.
            time.sleep(2)
            victim = busiest_leader(args.binary, nodes)
            pauses.append(1000 * kill(victim, [node for node in nodes if node is not victim]))
            start(victim)
    pauses.sort()
    p50, p90 = (pauses[(len(pauses) * share - 1) // 100] for share in (50, 90))
    print(f"{len(pauses)} kills: p50 {p50:.0f} ms, p90 {p90:.0f} ms, at most {pauses[-1]:.0f} ms")


if __name__ == "__main__":
    main()
