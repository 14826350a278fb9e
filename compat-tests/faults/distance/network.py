"""Hosts, and the links between them.

A host is a network namespace with one link. Packets are delayed, queued and dropped one by one, so TCP (CUBIC) behaves as on a real link.

Always true:
* a host can reach only the other hosts of its network;
* traffic within a host does not use its link, and is not counted.

Elsewhere: moving the packets (`links.c`).
"""

import ctypes
import fcntl
import os
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from faults.accidents.disk import execute
from faults.accidents.lab import CLONE_NEWNET

from .emulator import NS_PER_MS, Emulator
from .threads import together

HOSTS, MAX_HOSTS = 4, 8
LIBC = ctypes.CDLL(None, use_errno=True)
OWN_NAMESPACE = "/proc/thread-self/ns/net"
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
TUN_WITH_OFFLOAD_HEADER, CHECKSUM_AND_SEGMENTATION = 0x5001, 3


class LinkControl(ctypes.Structure):
    """`struct link` in `links.c`."""

    _fields_ = (
        *((name, ctypes.c_int64) for name in ("bits_per_second", "max_queue_time", "loss_ppm", "sent", "received")),
        ("delay_to", ctypes.c_int64 * MAX_HOSTS),
    )


class Host:
    def __init__(self, number: int, control: LinkControl, cleanup: ExitStack) -> None:
        self.number, self.control, self.address = number, control, f"10.77.0.{number + 1}"
        # In another thread, because the thread that creates a namespace stays in it.
        together(lambda: self.create(cleanup))

    def create(self, cleanup: ExitStack) -> None:
        assert LIBC.unshare(CLONE_NEWNET) == 0, f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}"
        self.namespace = os.open(OWN_NAMESPACE, os.O_RDONLY)
        cleanup.callback(os.close, self.namespace)
        self.tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        cleanup.callback(os.close, self.tun)
        fcntl.ioctl(self.tun, TUNSETIFF, struct.pack("16sH22x", b"wan", TUN_WITH_OFFLOAD_HEADER))
        execute("ip", "link", "set", "lo", "up")
        execute("ip", "address", "add", f"{self.address}/32", "dev", "wan")
        execute("ip", "link", "set", "wan", "up", "txqueuelen", "20000")
        execute("ip", "route", "add", "10.77.0.0/28", "dev", "wan", "congctl", "cubic")

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Sockets and processes that this thread creates belong to the host."""
        with Path(OWN_NAMESPACE).open("rb") as previous:
            enter_namespace(self.namespace)
            try:
                yield
            finally:
                enter_namespace(previous.fileno())

    def set_link(self, mbit: float = 0, loss: float = 0, queue_ms: float = 100) -> None:
        """The rate applies to each direction, and 0 is unlimited. `loss` is the share of the host's outgoing packets that is dropped."""
        # Offloading saves CPU time, but its packets of 64 KiB are too coarse for a narrow or lossy link.
        fcntl.ioctl(self.tun, TUNSETOFFLOAD, 0 if loss or 0 < mbit <= 50 else CHECKSUM_AND_SEGMENTATION)
        self.control.bits_per_second = int(mbit * 1e6)
        self.control.loss_ppm = int(loss * 1e6)
        self.control.max_queue_time = int(queue_ms * NS_PER_MS)

    def received(self) -> int:
        return int(self.control.received)

    def tcp_rate(self, to: Host, size: int) -> float:
        """MB/s of plain TCP. It measures the second of two transfers on one connection, to leave out slow start."""
        with to.entered():
            listener = socket.create_server((to.address, 0))
        with self.entered(), listener, socket.create_connection(listener.getsockname(), 120) as sender, listener.accept()[0] as receiver:

            def send() -> None:
                sender.sendall(bytes(size))
                sender.recv(1)

            def receive() -> None:
                receiver.recv(size, socket.MSG_WAITALL)
                receiver.send(b".")

            together(send, receive)
            began = time.monotonic()
            together(send, receive)
            return size / (time.monotonic() - began) / 1e6


def enter_namespace(descriptor: int) -> None:
    assert LIBC.setns(descriptor, CLONE_NEWNET) == 0, f"cannot enter a network namespace: {os.strerror(ctypes.get_errno())}"


class Network:
    """At first, the links have no delay, loss or rate limit."""

    def __init__(self, home: Path, cleanup: ExitStack) -> None:
        emulator = Emulator("links", home, cleanup)
        controls = (LinkControl * HOSTS).from_buffer(emulator.control)
        self.hosts = [Host(number, controls[number], cleanup) for number in range(HOSTS)]
        self.set_links(0)
        emulator.start(*(host.tun for host in self.hosts))

    def set_links(self, rtt_ms: float, mbit: float = 0, loss: float = 0) -> None:
        for host in self.hosts:
            host.set_link(mbit, loss)
            self.set_distance(host, rtt_ms)

    def set_distance(self, host: Host, rtt_ms: float) -> None:
        """Sets the round trip between this host and every other."""
        for other in self.hosts:
            host.control.delay_to[other.number] = other.control.delay_to[host.number] = int(rtt_ms * NS_PER_MS / 2)

    def carried(self) -> int:
        """The bytes that all hosts have sent so far, including TCP's headers, acknowledgments and retransmissions."""
        return sum(host.control.sent for host in self.hosts)
