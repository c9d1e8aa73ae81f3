"""Look at processes and threads, which may end at any moment."""

import os
from pathlib import Path

from bench.common.processes import children, processor_s


def alive(pid):
    """Whether a process runs; one that has ended and was not waited for does not."""
    stat = _read(Path(f"/proc/{pid}/stat"))
    return bool(stat) and stat.rpartition(b")")[2].split()[0] != b"Z"


def sleeps(pid):
    """Whether a process's main thread waits in a system call that a signal interrupts."""
    return _read(Path(f"/proc/{pid}/stat")).rpartition(b")")[2].split()[:1] == [b"S"]


def children_running(module):
    """The ids of this process's children whose command line contains `module`."""
    return [pid for pid in children(os.getpid()) if module.encode() in _read(Path(f"/proc/{pid}/cmdline"))]


def processor_time_s(pid):
    """The processor time of a process and its descendants, also of those that have been waited for."""
    try:
        return processor_s(pid, with_ended_children=True) + sum(map(processor_time_s, children(pid)))
    except (FileNotFoundError, ProcessLookupError):  # It has just ended, so its parent will count it.
        return 0.0


def _read(path):
    """Empty if the process has ended, before or after the file was opened."""
    try:
        return path.read_bytes()
    except (FileNotFoundError, ProcessLookupError):
        return b""
