"""Keeps a driver from committing a transaction again after it has lost the response to the commit.

Such a driver aborts directly after the commit, and then reruns the transaction, perhaps in another session.

For the next 30 seconds, the leader checks the writing commits of that principal in that ledger:

- A commit with the same statements and values is refused, unless it gives the same documents the same
  contents. In that case, it is committed and reported.
- A commit that has the same statements with other values, or is the session's next commit, is committed and
  reported.
"""

from __future__ import annotations

import asyncio
import re
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

import structlog

from node.qldb.errors import QldbError
from node.qldb.sessions import Fingerprint, Session

REMEMBERED_S = 30.0
REMEMBERED_MAX = 3_000

_POOLS_WITH_ABORTS = re.compile(r"Driver for (Python v[0-2]|(Java|Node\.js) v[01]|\.NET v0)\.")
"""Matches user agents of drivers that send an abort to test each session taken from their pool."""

_log = structlog.get_logger("node.qldb")


@dataclass
class _Lost:
    session: Session
    commit: Fingerprint
    aborted_s: float
    awaits_rerun: bool = True


class LostCommits:
    """The recent commits whose responses were probably lost. Belongs to one event loop."""

    def __init__(self, count_rerun: Callable[[], None]) -> None:
        self._count_rerun = count_rerun
        self._lost: deque[_Lost] = deque(maxlen=REMEMBERED_MAX)

    def note_abort(self, session: Session, user_agent: str) -> None:
        if session.last_write is not None and not _POOLS_WITH_ABORTS.search(user_agent):
            self._lost.append(_Lost(session, session.last_write, asyncio.get_running_loop().time()))
            session.last_write = None

    def check(self, session: Session, write: Fingerprint) -> None:
        """Raise QldbError if `write` reruns a commit whose response was probably lost, and writes new data.

        A rerun that writes exactly the same contents is harmless, and is allowed. The commit stays
        remembered, as the refusal can get lost too.
        """
        for lost in self._of_sender(session):
            if lost.commit.statements == write.statements and lost.commit.contents != write.contents:
                lost.awaits_rerun = False
                raise QldbError(
                    "BadRequestException",
                    f"transaction {lost.commit.id} has already committed these statements, and its response "
                    "was probably lost. This repetition was not committed. Do not repeat the call, unless "
                    f"you mean to write twice: then wait {REMEMBERED_S:g} seconds",
                )

    def note_commit(self, session: Session, write: Fingerprint | None) -> None:
        """Record a commit, and log a warning if it seems to repeat a commit whose response was lost.

        `write` is None for a read-only transaction.
        """
        session.last_write = write
        for lost in self._of_sender(session):
            is_alike = write is not None and write.texts == lost.commit.texts
            if lost.awaits_rerun and (is_alike or lost.session is session):
                lost.awaits_rerun = False
                if write is not None:
                    self._count_rerun()
                    _log.warning(
                        "a driver may have committed a transaction twice: compare both transactions",
                        ledger=session.ledger,
                        first=lost.commit.id,
                        second=write.id,
                    )
                return

    def _of_sender(self, session: Session) -> list[_Lost]:
        now_s = asyncio.get_running_loop().time()
        while self._lost and self._lost[0].aborted_s + REMEMBERED_S <= now_s:
            self._lost.popleft()
        sender = session.ledger, session.principal
        return [each for each in self._lost if (each.session.ledger, each.session.principal) == sender]
