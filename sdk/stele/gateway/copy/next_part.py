"""A part of a long COPY FROM, which a node evaluates while the part before it commits."""

from __future__ import annotations

import asyncio

from stele.client.errors import OutcomeUnknown, SteleError
from stele.client.queries.postgres import Statement
from stele.gateway.session import Session


class NextPart:
    """Inserts one batch of a long COPY FROM in a background transaction.

    The transaction does not see the previous batch, so it fails with a conflict if it read data that batch
    changes. A failure is not raised: the caller writes the rows again, and gets any error that remains.
    """

    def __init__(self, session: Session, statement: Statement) -> None:
        self._session, self._transaction = session, session.statements.begin()
        self._tag = asyncio.create_task(self._run(statement))

    async def _run(self, statement: Statement) -> str | None:
        try:
            [part] = [each async for each in self._transaction.run(statement)]
        except SteleError:
            return None
        return part.tag

    async def is_valid(self) -> bool:
        return await self._tag is not None

    async def commit(self) -> bool:
        """Commit this batch, which must be valid. Returns whether it committed. Raises OutcomeUnknown."""
        await asyncio.sleep(0)  # An interruption that has waited for the last commit gets its turn.
        with self._session.cancellation.committing():
            try:
                await self._transaction.commit()
            except OutcomeUnknown:
                raise
            except SteleError:
                return False
            self._session.transactions.committed.note(self._tag.result() or "")
        return True

    async def abort(self) -> None:
        self._tag.cancel()
        await asyncio.wait([self._tag])
        await self._transaction.abort()
