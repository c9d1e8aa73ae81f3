"""Supervised background tasks, and blocking work on threads."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from consensus.errors import ReplicaStopped

T = TypeVar("T")


class Background:
    """Runs background tasks until it is stopped.

    `on_fatal` gets the error of a task that fails: the node must not continue without it.
    """

    def __init__(self, on_fatal: Callable[[BaseException], None]) -> None:
        self._on_fatal = on_fatal
        self._tasks: set[asyncio.Task[Any]] = set()

    def start(self, name: str, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run a coroutine as a task. The caller bounds the number of tasks."""
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None and not isinstance(error, ReplicaStopped):
            self._on_fatal(error)

    async def stop(self) -> None:
        """Cancel all tasks and wait until they have ended."""
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks)


async def on_thread(work: Callable[[], T]) -> T:
    """Run `work` on a thread; return or raise what it does.

    If the caller is cancelled, this still waits for the thread, because the caller may close what the thread
    uses right afterwards.
    """
    running = asyncio.get_running_loop().run_in_executor(None, work)
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        await asyncio.wait([running])
        if not running.cancelled():
            running.exception()  # Mark it as retrieved, or asyncio logs it.
        raise
    finally:
        del running  # Its error references this frame: the cycle would keep the data of `work`.
