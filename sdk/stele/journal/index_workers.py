"""Recompute the trees of provable indexes in other processes, while the verifier reads on.

As a program, it reads framed `_Task`s until its input ends or one fails, and then writes an outcome.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import weakref
from contextlib import suppress
from itertools import count
from types import TracebackType

import msgspec

from stele.common import piped_child
from stele.common.child_process import find_interpreter
from stele.common.temporary_database import TemporaryFileFailed
from stele.journal.spilled_rows import SpilledRows
from stele.verify.errors import Mismatch, VerificationError
from stele.verify.index_replay import IndexReplay, ReplayedTree, TreeChanges

WORKERS_MAX = 8

BACKLOG_ENTRIES_MAX = 20_000
"""Up to this many index entries are processed without a worker process, whose start would cost as much."""

_PIPE_SIZE_BYTES = 1 << 20
"""The buffer size of a worker's pipe, if the OS allows setting it. It bounds the queued tasks."""

_READY = b"ready\n"
_named_block = re.compile(r"block (\d+):").match


class _Task(msgspec.Struct, array_like=True):
    """A worker's task: apply `changes` to index tree number `tree`, or delete it if they are None.

    If `root` is set, the tree's new root hash must equal it.
    """

    number: int
    tree: int
    changes: TreeChanges | None
    root: str | None = None
    what: str = ""


class _Failure(msgspec.Struct, array_like=True):
    """A worker's first failed task.

    For a hash mismatch, `roots` is (expected, found). For a file error it is None, and `what` is the message.
    """

    number: int
    what: str
    roots: tuple[str, str] | None = None

    def error(self) -> Exception:
        if self.roots is None:
            return TemporaryFileFailed(self.what)
        return Mismatch(self.what, expected=self.roots[0], found=self.roots[1])


_decode_task = msgspec.msgpack.Decoder(_Task).decode
_decode_outcome = msgspec.msgpack.Decoder(_Failure | None).decode


class _Stopped(VerificationError):
    """A worker has failed. Leaving `IndexWorkers` raises the reason."""


def _precedes(error: BaseException | None, failure: _Failure) -> bool:
    """Whether the verifier's error names no later block than a worker's failure, as a deferred seal may."""
    own, other = _named_block(error.what if isinstance(error, Mismatch) else ""), _named_block(failure.what)
    return own is not None and other is not None and int(own[1]) <= int(other[1])


def usable_cores() -> int:
    """The number of cores on which this process may run."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


class IndexWorkers:
    """Context manager that recomputes index root hashes in workers. Pass `new_replay` to the verifier.

    Roots are checked asynchronously, so trust the result only after the exit. The exit raises Mismatch for
    the first wrong root, even in place of a later error, and OSError if a worker has died.
    """

    def __init__(self, cores: int) -> None:
        """Set up at most `cores` - 1 workers, to leave the verifier a core. An index uses one worker."""
        self._workers = [_Worker() for _ in range(min(cores - 1, WORKERS_MAX) if find_interpreter() else 0)]
        self._trees, self._tasks = count(), count()
        self._unused: list[int] = []
        """The ids of index trees that the verifier no longer uses. The next `submit` frees them."""

    def __enter__(self) -> IndexWorkers:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            if error is None or isinstance(error, Exception):
                failures = [found for each in self._workers if (found := each.finish())]
                first = min(failures, key=lambda each: each.number, default=None)
                if first is not None and not _precedes(error, first):
                    raise first.error() from None
        finally:
            for each in self._workers:
                each.close()

    def new_replay(self, created_seq: int) -> IndexReplay:
        if not self._workers:
            return IndexReplay(created_seq, SpilledRows)
        replay = _DeferredReplay(created_seq, self, tree := next(self._trees))
        weakref.finalize(replay, self._unused.append, tree)
        return replay

    def submit(self, tree: int, changes: TreeChanges, root: str | None, what: str) -> None:
        """Pass a task to the worker of its tree. Blocks while the worker's queue is full."""
        tasks = [_Task(next(self._tasks), self._unused.pop(), None) for _ in range(len(self._unused))]
        for task in (*tasks, _Task(next(self._tasks), tree, changes, root, what)):
            self._workers[task.tree % len(self._workers)].submit(task)


class _DeferredReplay(IndexReplay):
    def __init__(self, created_seq: int, workers: IndexWorkers, number: int) -> None:
        super().__init__(created_seq, SpilledRows)
        self._workers, self._number = workers, number

    def _apply(self, changes: TreeChanges, root: str | None, what: str) -> None:
        self._workers.submit(self._number, changes, root, what)


class _Worker:
    """Runs tasks in order: in a child process once there are many, otherwise in this process."""

    def __init__(self) -> None:
        self._backlog: list[_Task] = []
        self._entries = 0
        self._process: subprocess.Popen[bytes] | None = None
        self._is_started = False
        self._trees: dict[int, ReplayedTree] = {}
        self._failure: _Failure | None = None

    def submit(self, task: _Task) -> None:
        """Queue a task. Raises _Stopped if a task has failed."""
        self._backlog.append(task)
        self._entries += 1 + (len(task.changes.added) + len(task.changes.removed) if task.changes else 0)
        if self._entries <= BACKLOG_ENTRIES_MAX:
            return
        if not self._is_started:
            self._start()
        if not self._flush():
            raise _Stopped("a worker has failed")

    def finish(self) -> _Failure | None:
        """Wait for all tasks."""
        self._flush()
        if self._process is None:
            return self._failure
        outcome, errors = self._process.communicate()
        if status := self._process.returncode:
            last_line = errors.decode(errors="replace").strip().rpartition("\n")[2]
            what = f"the process that recomputes provable indexes has ended with status {status}"
            return _Failure(-1, f"{what}: {last_line:.200}" if last_line else what)
        failure: _Failure | None = _decode_outcome(outcome)
        return failure

    def close(self) -> None:
        if (process := self._process) is not None:
            self._process = None
            piped_child.end(process)

    def _start(self) -> None:
        """Start the worker process. If that fails, its tasks run in the calling process."""
        self._is_started = True
        with suppress(OSError):
            # In its own session it gets no Ctrl-C. It ends with its input, even if this process is killed.
            self._process = piped_child.start(
                __name__, stderr=subprocess.PIPE, start_new_session=True, pipesize=_PIPE_SIZE_BYTES
            )
        if self._process and self._process.stdout and self._process.stdout.read(len(_READY)) != _READY:
            self.close()

    def _flush(self) -> bool:
        """Send queued tasks to the worker process, or run them here if there is none. False on failure."""
        tasks, self._backlog = self._backlog, []
        if self._process is None or self._process.stdin is None:
            for task in tasks:
                self._failure = self._failure or _run(task, self._trees)
            return self._failure is None
        try:
            for text in map(msgspec.msgpack.encode, tasks):
                self._process.stdin.write(piped_child.with_size(text))
            self._process.stdin.flush()
        except OSError:  # The process has ended, and `finish` finds out why.
            return False
        return True


def _run(task: _Task, trees: dict[int, ReplayedTree]) -> _Failure | None:
    if task.changes is None:
        trees.pop(task.tree, None)
        return None
    try:
        tree = trees[task.tree] = trees.get(task.tree) or ReplayedTree(SpilledRows)
        tree.change(task.changes)
        if task.root is not None and (expected := tree.root().hex()) != task.root:
            return _Failure(task.number, task.what, (expected, task.root))
    except OSError as error:
        return _Failure(task.number, str(error))
    return None


def _main() -> None:
    source, answers = sys.stdin.buffer, sys.stdout.buffer
    answers.write(_READY)
    answers.flush()
    trees: dict[int, ReplayedTree] = {}
    failure = None
    with suppress(EOFError):
        while failure is None:
            failure = _run(_decode_task(piped_child.receive(source)), trees)
    answers.write(msgspec.msgpack.encode(failure))


if __name__ == "__main__":
    _main()
