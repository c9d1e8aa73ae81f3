"""Raises alarms before a node runs out of disk space or open files."""

from __future__ import annotations

import asyncio

import structlog

from node.upkeep.disk_space import DiskSpace
from node.upkeep.open_files import free_open_files

OPEN_FILES_FREE_MIN = 64
"""With fewer free descriptors, the node raises an alarm and a leader steps down before it fails to open a
file."""

_log = structlog.get_logger("node.resources")

RESOURCE_WATCH_PERIOD_S = 5.0


class ResourceWatch:
    """A background task that logs when disk space or file descriptors are running out."""

    def __init__(self, disk_space: DiskSpace) -> None:
        self._disk_space = disk_space
        self._known: list[str] = []

    def alarms(self) -> list[str]:
        """Alarms for resources that are running out."""
        return [alarm for alarm in (self._disk_space.alarm(), few_open_files()) if alarm is not None]

    async def run(self) -> None:
        while True:
            alarms = self.alarms()
            if len(alarms) > len(self._known):
                _log.error("resources are running out", alarms=alarms)
            elif self._known and not alarms:
                _log.info("resources are sufficient again")
            self._known = alarms
            await asyncio.sleep(RESOURCE_WATCH_PERIOD_S)


def few_open_files() -> str | None:
    """An alarm if this process can hardly open more files: it could not serve clients."""
    try:
        free = free_open_files()
    except OSError as error:
        return f"no more files can be opened: {error.strerror}"
    if free >= OPEN_FILES_FREE_MIN:
        return None
    return f"this process may open only {free} more files; raise its limit (LimitNOFILE= of the systemd unit)"
