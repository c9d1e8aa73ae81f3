"""Tells clients that the process has forked, also if a host such as uWSGI skips Python's fork hooks."""

from __future__ import annotations

import os
import threading
import weakref
from typing import Protocol


class Inherited(Protocol):
    def _after_fork(self) -> None:
        """Drop the state that belongs to the parent process."""


_watchers: weakref.WeakSet[Inherited] = weakref.WeakSet()
_pid = os.getpid()
_locks: dict[int, threading.RLock] = {}
"""Locks for running the after-fork callbacks: one per process id, because a fork may copy a held lock."""


def watch_forks(watcher: Inherited) -> None:
    """Call `watcher._after_fork` in each child process: at the fork, or else in its first `notice_fork`."""
    notice_fork()  # An earlier fork must not reset the new watcher.
    _watchers.add(watcher)


def notice_fork() -> None:
    """If the process has forked, reset the objects registered with `watch_forks`. Call before using them."""
    if _pid != (pid := os.getpid()):
        with _locks.setdefault(pid, threading.RLock()):
            if _pid != pid:
                _reset()


def _reset() -> None:
    global _pid
    for watcher in list(_watchers):
        watcher._after_fork()
    _pid = os.getpid()


if hasattr(os, "register_at_fork"):  # not on Windows, which has no fork
    os.register_at_fork(after_in_child=_reset)
