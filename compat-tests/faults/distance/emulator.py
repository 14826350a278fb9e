"""Compiles and runs `links.c` or `disk.c`. They are in C because they handle every packet and every block.

Always true: an emulator exits with this process, even if that is killed.

Elsewhere: the layout of the settings and counters (`network`, `disk`).
"""

import mmap
import os
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

from faults.accidents.disk import execute

NS_PER_MS = 1_000_000


class Emulator:
    def __init__(self, name: str, home: Path, cleanup: ExitStack) -> None:
        self.program, self.cleanup = home / f"{name}-emulator", cleanup
        if not self.program.exists():
            execute("cc", "-O1", "-o", self.program, Path(__file__).with_name(f"{name}.c"))
        # Some builds of Python lack os.memfd_create.
        self.control_file, path = tempfile.mkstemp(dir="/dev/shm")
        os.unlink(path)
        cleanup.callback(os.close, self.control_file)
        os.ftruncate(self.control_file, mmap.PAGESIZE)
        # The settings and counters, which the emulator maps too.
        self.control = mmap.mmap(self.control_file, mmap.PAGESIZE)

    def start(self, *devices: int) -> None:
        descriptors = [self.control_file, *devices]
        # In its own process group, so that a disk still works during the cleanup after Ctrl-C.
        process = subprocess.Popen([str(self.program), *map(str, descriptors)], pass_fds=descriptors, stdin=subprocess.PIPE, process_group=0)
        self.cleanup.callback(process.communicate)
