"""A full disk, and the death of a command."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

from node.upkeep.disk_space import DiskSpace
from stele.client.transport.http import Transport, _Call
from storage.commands import Command

_FULL_DISK_FILE = "disk-is-full"


class _Killed(Exception):
    """Ends a command, which does not expect it."""


@contextmanager
def killed_at(moment: int) -> Iterator[None]:
    """Ends a command before or after one of its changing requests, and lets no later request through."""
    call, moments, is_dead = Transport.call, itertools.count(), False

    def tick(method: str) -> None:
        nonlocal is_dead
        if is_dead or (method != "GET" and next(moments) == moment):
            is_dead = True
            raise _Killed

    async def mortal_call(transport: Transport, request: Any) -> object:
        tick(request.method)
        answer = await call(transport, request)
        tick(request.method)
        return answer

    with patch.object(Transport, "call", mortal_call), suppress(_Killed):
        yield


@contextmanager
def full_disk(folder: Path) -> Iterator[None]:
    """Fills the disk of the node in `folder`. Commands give up at once, instead of at their timeout."""
    may_repeat = _Call.may_repeat

    def may_repeat_unless_full(call: _Call, error: Exception) -> bool:
        return "disk_reserve_mib" not in str(error) and may_repeat(call, error)

    (folder / _FULL_DISK_FILE).touch()
    with patch.object(_Call, "may_repeat", may_repeat_unless_full):
        yield
    (folder / _FULL_DISK_FILE).unlink()


def simulate_disk(folder: Path) -> None:
    """In a node's process: less than the reserve is free exactly within `full_disk`."""
    admit = DiskSpace.admit

    def free_size_bytes(disk: DiskSpace) -> int:
        is_full = (folder / _FULL_DISK_FILE).exists()
        return int(disk.reserve_size_bytes * (0.9 if is_full else 10))

    def check_and_admit(disk: DiskSpace, command: Command) -> None:
        disk.check()
        admit(disk, command)

    patch.multiple(DiskSpace, free_size_bytes=property(free_size_bytes), admit=check_and_admit).start()
