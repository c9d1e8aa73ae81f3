"""Keeps a driver from committing a transaction again after it has lost the response to the commit.

Such a driver aborts directly after the commit, and then reruns the transaction, perhaps in another session.
The protocol has no id for a call, so for 30 seconds the leader refuses these writing commits of that
principal in that ledger:

- The first commit that begins with the same statement and values. It is taken for the rerun.
- Every commit with the same statements and values as the lost commit or its rerun, because a refusal can get
  lost too.
- Until the rerun is seen, one commit that has the same statements with other values, or is the session's next
  commit. A function may generate its values, but the commit may also be an unrelated call.
"""

from __future__ import annotations

import asyncio
import re
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from node.qldb.errors import QldbError
from node.qldb.sessions import Fingerprint, Session

REMEMBERED_S = 30.0
REMEMBERED_MAX = 3_000

_POOLS_WITH_ABORTS = re.compile(r"Driver for (Python v[0-2]|(Java|Node\.js) v[01]|\.NET v0)\.")
"""Matches user agents of drivers that send an abort to test each session taken from their pool."""


@dataclass
class _Lost:
    session: Session
    commit: Fingerprint
    aborted_s: float
    rerun: Fingerprint | None = None
    refuses_similar: bool = True

    def is_rerun_by(self, transaction: Fingerprint) -> bool:
        is_awaited = self.rerun is None and transaction.begun_s >= self.aborted_s
        return is_awaited and transaction.first_statement == self.commit.first_statement

    def is_similar(self, session: Session, transaction: Fingerprint) -> bool:
        is_awaited = self.rerun is None and self.refuses_similar and transaction.begun_s >= self.aborted_s
        return is_awaited and (transaction.texts == self.commit.texts or session is self.session)


class LostCommits:
    """The recent commits whose responses were probably lost. Belongs to one event loop."""

    def __init__(self, count_refusal: Callable[[], None]) -> None:
        self._count_refusal = count_refusal
        self._lost: deque[_Lost] = deque(maxlen=REMEMBERED_MAX)

    def note_abort(self, session: Session, user_agent: str) -> None:
        if session.last_write is not None and not _POOLS_WITH_ABORTS.search(user_agent):
            self._lost.append(_Lost(session, session.last_write, asyncio.get_running_loop().time()))
            session.last_write = None

    def check(self, session: Session, write: Fingerprint) -> None:
        """Raise QldbError if `write` may rerun a commit whose response was probably lost."""
        recent = self._of_sender(session)
        if lost := next((each for each in recent if each.is_rerun_by(write)), None):
            lost.rerun = write
        if lost := next((each for each in recent if each.commit.statements == write.statements), None):
            raise self._refusal(
                f"transaction {lost.commit.id} has already committed these statements, and its response "
                "was probably lost. This repetition was not committed. Do not repeat the call, unless "
                f"you mean to write twice: then wait {REMEMBERED_S:g} seconds"
            )
        for lost in recent:
            if lost.rerun is not None and lost.rerun.statements == write.statements:
                raise self._doubt(lost, f"wait {REMEMBERED_S:g} seconds, and repeat the call")
        for lost in recent:
            if lost.is_similar(session, write):
                lost.refuses_similar = False
                raise self._doubt(lost, "repeat the call")

    def note_read(self, session: Session, read: Fingerprint) -> None:
        """Record a read-only commit: it may be a rerun that has found its first run's write.

        It may also be another thread's read, so a write that begins in the same way is still refused.
        """
        for lost in self._of_sender(session):
            if lost.session is session and lost.is_rerun_by(read):
                lost.refuses_similar = False

    def _doubt(self, lost: _Lost, advice: str) -> QldbError:
        return self._refusal(
            f"this transaction was not committed, because it may be the driver's rerun of transaction "
            f"{lost.commit.id}, which is committed, and whose response was probably lost. Check whether the "
            f"ledger has this call's write. Only if it has not, {advice}"
        )

    def _refusal(self, message: str) -> QldbError:
        self._count_refusal()
        return QldbError("BadRequestException", message)  # No driver retries after this error.

    def _of_sender(self, session: Session) -> list[_Lost]:
        now_s = asyncio.get_running_loop().time()
        while self._lost and self._lost[0].aborted_s + REMEMBERED_S <= now_s:
            self._lost.popleft()
        sender = session.ledger, session.principal
        return [each for each in self._lost if (each.session.ledger, each.session.principal) == sender]
