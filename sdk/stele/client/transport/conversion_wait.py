"""Waits for the node of a local ledger while it converts the folder to this release's format."""

from __future__ import annotations

import asyncio
import logging
import math
import os
import time
from collections.abc import Coroutine
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, TypeVar

from stele.client.errors import FolderUnusable, Unavailable
from stele.local import folder as files

POLL_S = 0.05
STALL_S = 900.0
"""A conversion hangs if no file of the store changes for this long. Its first pass only reads."""

_logger = logging.getLogger("stele.client")

T = TypeVar("T")


class ConversionWait:
    """Watches for a conversion of the folder `path`, for all calls of one client."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.seen_s = -math.inf
        """When a conversion was last seen, by `time.monotonic`."""
        self._polled_s = self._compared_s = -math.inf
        self._sizes: dict[str, int] | None = None

    async def during(self, start: Coroutine[Any, Any, T], timeout_s: float = math.inf) -> T:
        """Run `start`, which waits for the node. `timeout_s` begins again at the end of a conversion.

        Raises Unavailable at the timeout, and FolderUnusable if the conversion hangs.
        """
        began_s, task = time.monotonic(), asyncio.create_task(start)
        try:
            while not (await asyncio.wait([task], timeout=POLL_S))[0]:
                self._poll()
                if time.monotonic() > max(began_s, self.seen_s + POLL_S) + timeout_s:
                    raise Unavailable(
                        f"the node of the ledger in {self._path} has not started within {timeout_s:g} s; "
                        f"see {files.LOG} in the folder"
                    )
            return task.result()
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    def _poll(self) -> None:
        now_s = time.monotonic()
        if now_s < self._polled_s + POLL_S / 2:
            return
        if self._is_converting():
            if self.seen_s == -math.inf:
                _logger.warning(
                    "converting the ledger in %s to the format of this release, which can take minutes",
                    self._path,
                )
            self._check_progress(now_s)
            self.seen_s = now_s
        self._polled_s = now_s

    def _is_converting(self) -> bool:
        # The start reports what is wrong with the folder.
        with suppress(OSError, FolderUnusable), ExitStack() as opened:
            folder = files.open_folder(self._path)
            opened.callback(os.close, folder)
            return files.is_converting(folder)
        return False

    def _check_progress(self, now_s: float) -> None:
        if now_s < self._compared_s + STALL_S:
            return
        sizes = {}
        for file in (self._path / "store").glob("[0-9]*"):  # Tables and write-ahead logs.
            with suppress(FileNotFoundError):
                sizes[file.name] = file.stat().st_size
        if sizes == self._sizes:
            raise FolderUnusable(
                f"cannot use the ledger in {self._path}: its conversion has written nothing for "
                f"{STALL_S:g} s; see {files.LOG} in the folder. Killing its node loses nothing"
            )
        self._sizes, self._compared_s = sizes, now_s
