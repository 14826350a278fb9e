"""A disk that can become slow or hang: ext4 on a loop device, whose image an emulator serves from memory.

Elsewhere: the delays (`disk.c`), disks that fill up or lose writes (`accidents.disk`).
"""

import ctypes
import os
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from faults.accidents.disk import execute, succeeds
from faults.accidents.lab import Unsupported
from harness import poll

from .emulator import NS_PER_MS, Emulator

SIZE = 8 << 30


class DiskControl(ctypes.Structure):
    """`struct disk` in `disk.c`."""

    _fields_ = tuple((name, ctypes.c_int64) for name in ("size", "flush_time", "seek_time", "hung_until", "flushes"))


class Disk:
    def __init__(self, path: Path, cleanup: ExitStack) -> None:
        """Mounts an empty, fast disk on the empty directory `path`."""
        self.path, image = path, path.with_suffix(".img")
        emulator = Emulator("disk", path.parent, cleanup)
        self.control = DiskControl.from_buffer(emulator.control)
        self.control.size = SIZE
        serve_image(emulator, image)
        cleanup.callback(execute, "umount", "--lazy", image)
        execute("mkfs.ext4", "-qF", "-m0", "-N", "60000", "-E", "nodiscard,lazy_itable_init,lazy_journal_init", image)
        # Other tests compete for the next free loop device.
        if not poll(lambda: succeeds("mount", "-t", "ext4", "-o", "loop,noatime,noinit_itable", image, path), 10):
            raise Unsupported("cannot mount ext4 on a loop device")
        cleanup.callback(execute, "umount", "--lazy", path)
        (path / "lost+found").rmdir()

    def slow(self, flush_ms: float = 0, seek_ms: float = 0) -> None:
        """An fsync costs one flush, or two if it commits the journal."""
        self.control.flush_time, self.control.seek_time = int(flush_ms * NS_PER_MS), int(seek_ms * NS_PER_MS)

    def hang(self, seconds: float) -> None:
        """No read, write or flush completes during this time. A process that waits for one cannot be killed."""
        self.control.hung_until = time.monotonic_ns() + int(seconds * 1000 * NS_PER_MS)

    def recover(self) -> None:
        self.slow(0, 0)
        self.hang(0)

    def flushes(self) -> int:
        return int(self.control.flushes)

    def evict(self) -> None:
        """Drops this disk's files from the page cache."""
        for directory, _, names in os.walk(self.path):
            for name in names:
                # A running server deletes files, and its socket cannot be opened.
                with suppress(OSError), Path(directory, name).open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def serve_image(emulator: Emulator, image: Path) -> None:
    image.touch()
    fuse = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
    try:
        options = f"fd={fuse},rootmode=100000,user_id=0,group_id=0".encode()
        if ctypes.CDLL(None, use_errno=True).mount(b"slow", bytes(image), b"fuse", 0, options) != 0:
            raise Unsupported(f"cannot mount FUSE: {os.strerror(ctypes.get_errno())}")
        emulator.start(fuse)
    finally:
        os.close(fuse)
