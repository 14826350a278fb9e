"""A file system on a loop device, and what can happen to it.

Always true: only a file system that this module mounted is frozen, filled or cut off, never the one under a bare mount point.
"""

import errno
import fcntl
import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import until

KIB, MIB = 1 << 10, 1 << 20
FIFREEZE, FITHAW, FS_IOC_SHUTDOWN = 0xC0045877, 0xC0045878, 0x8004587D
NO_LOG_FLUSH = 2


def execute(*line: str | Path) -> None:
    done = subprocess.run(line, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(map(str, line))}: {done.stderr}"


def succeeds(*line: str | Path) -> bool:
    return subprocess.run(line, capture_output=True, check=False).returncode == 0


def copy_files(source: Path, destination: Path) -> None:
    """Replaces the contents of `destination`, which may be a mount point."""
    destination.mkdir(parents=True, exist_ok=True)
    execute("find", destination, "-mindepth", "1", "-delete")
    execute("cp", "-aT", source, destination)


class Disk:
    def __init__(self, image: Path, path: Path, mib: int, fs: str) -> None:
        self.image, self.path, self.fs = image, path, fs
        self.device: int | None = None
        with image.open("xb") as file:
            file.truncate(mib * MIB)
        execute(f"mkfs.{fs}", "-q", *(["-m0", "-b4096"] if fs == "ext4" else []), image)

    def __str__(self) -> str:
        return f"{self.path.parent.name}/{self.path.name} ({self.fs})"

    def try_mount(self) -> bool:
        self.path.mkdir(parents=True, exist_ok=True)
        if succeeds("mount", "-t", self.fs, "-o", "loop", self.image, self.path):
            self.device = self.path.stat().st_dev
        return self.device is not None

    def mount(self, path: Path | None = None) -> None:
        assert self.device is None, f"{self} is already mounted"
        self.path = path or self.path
        # Other tests compete for the next free loop device.
        until(f"{self} is mounted", self.try_mount, 60)

    def try_unmount(self) -> bool:
        if self.device is not None and succeeds("umount", self.path):
            self.device = None
        return self.device is None

    def unmount(self) -> None:
        until(f"{self} is no longer busy", self.try_unmount, 180, interval=1)

    def remount(self) -> None:
        self.unmount()
        self.mount()

    def discard(self) -> None:
        self.unmount()
        self.image.unlink()

    def control(self, request: int, argument: int = 0) -> None:
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            if os.fstat(descriptor).st_dev != self.device:
                raise RuntimeError(f"{self} is not mounted")
            fcntl.ioctl(descriptor, request, struct.pack("I", argument))
        finally:
            os.close(descriptor)

    def cut(self) -> None:
        """Loses everything that was not fsynced, and fails all I/O until the next mount."""
        self.control(FS_IOC_SHUTDOWN, NO_LOG_FLUSH)

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Writes hang. A process that waits for one cannot be killed."""
        try:
            self.control(FIFREEZE)
            yield
        finally:
            self.control(FITHAW)

    def erase(self) -> None:
        assert self.device is not None, f"{self} is not mounted"
        execute("find", self.path, "-mindepth", "1", "-delete")

    def free(self) -> int:
        return shutil.disk_usage(self.path).free

    def fill(self, leave: int = 0) -> Path:
        """Allocates all but `leave` bytes to a file that the server ignores, and returns that file."""
        assert self.device is not None, f"{self} is not mounted"
        filler = self.path / "lost+found/filler"
        filler.parent.mkdir(exist_ok=True)
        with filler.open("wb") as file:
            step = self.free()
            while (step := min(step, self.free() - leave)) >= 4 * KIB:
                try:
                    os.posix_fallocate(file.fileno(), filler.stat().st_size, step)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    step //= 2
        return filler
