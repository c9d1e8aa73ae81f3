"""Look at processes and threads, which may end at any moment."""

from pathlib import Path


def alive(pid):
    """Whether a process runs; one that has ended and was not waited for does not."""
    stat = _read(Path(f"/proc/{pid}/stat"))
    return bool(stat) and stat.rpartition(b")")[2].split()[0] != b"Z"


def children_running(module):
    """The ids of this process's children whose command line contains `module`."""
    tasks = Path("/proc/self/task").iterdir()
    children = [int(pid) for task in tasks for pid in _read(task / "children").split()]
    return [pid for pid in children if module.encode() in _read(Path(f"/proc/{pid}/cmdline"))]


def _read(path):
    """Empty if the process has ended, before or after the file was opened."""
    try:
        return path.read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return b""
