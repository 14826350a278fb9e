"""Configures Garage nodes, and joins them into a cluster in which each node has a replica of everything.

Elsewhere: starting the processes, and waiting for them (cluster.py, lab_stores.py).
"""

from collections.abc import Callable
from pathlib import Path

S3_PORT, RPC_PORT, ADMIN_PORT = 3900, 3901, 3903
# Takes the number of a node and the arguments of a `garage` command, and returns its output.
Command = Callable[..., str]


def configuration(directory: Path, node: int, host: str, replicas: int, rpc_secret: str, fsync: bool = False) -> str:
    return f"""
        metadata_dir = "{directory}/meta-{node}"
        data_dir = "{directory}/data-{node}"
        metadata_fsync = {str(fsync).lower()}
        data_fsync = {str(fsync).lower()}
        replication_factor = {replicas}
        rpc_bind_addr = "{host}:{RPC_PORT}"
        rpc_public_addr = "{host}:{RPC_PORT}"
        rpc_secret = "{rpc_secret}"
        s3_api = {{ s3_region = "us-east-1", api_bind_addr = "{host}:{S3_PORT}" }}
        admin = {{ api_bind_addr = "{host}:{ADMIN_PORT}" }}
    """


def apply_layout(garage: Command, nodes: int) -> None:
    for node in range(nodes):
        name = garage(node, "node", "id", "--quiet")
        if node > 0:
            garage(0, "node", "connect", name)
        garage(0, "layout", "assign", name[:16], f"--zone=zone-{node}", "--capacity=100G")
    garage(0, "layout", "apply", "--version=1")


def add_key(garage: Command, access: str, secret: str) -> None:
    garage(0, "key", "import", "--yes", access, secret)
    garage(0, "key", "allow", "--create-bucket", access)
