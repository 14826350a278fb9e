"""A memory cgroup of either version, in which the kernel kills a server that exceeds the limit."""

import re
from pathlib import Path

ROOT = Path("/sys/fs/cgroup")


class MemoryCgroup:
    def __init__(self, name: str, mib: int) -> None:
        """Raises OSError without the privileges."""
        own = re.search(r"^\d+:memory:/(.*)", Path("/proc/self/cgroup").read_text(), re.MULTILINE)
        # In version 2, a cgroup that has processes cannot limit its children.
        self.path = (ROOT / "memory" / own[1] if own else ROOT) / name
        self.path.mkdir()
        try:
            (self.path / ("memory.limit_in_bytes" if own else "memory.max")).write_text(str(mib << 20))
            # Version 1 counts socket buffers separately, and only if they have a limit.
            for file, value in ("memory.swappiness", 0), ("memory.swap.max", 0), ("memory.kmem.tcp.limit_in_bytes", 1 << 40):
                if (self.path / file).exists():
                    (self.path / file).write_text(str(value))
        except OSError:
            self.remove()
            raise

    @property
    def wrapper(self) -> list[str]:
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.path / "cgroup.procs")]

    def used_mib(self) -> int:
        """Anonymous memory and socket buffers, which the kernel cannot reclaim."""
        used = re.findall(r"^(?:rss|anon|sock) (\d+)", (self.path / "memory.stat").read_text(), re.MULTILINE)
        used += [file.read_text() for file in self.path.glob("memory.kmem.tcp.usage_in_bytes")]
        return sum(map(int, used)) >> 20

    def remove(self) -> None:
        self.path.rmdir()
