"""LOCK TABLE, as advisory locks of the transaction.

Only other LOCK statements wait for them. Serializability protects a transaction from all other statements.
"""

from __future__ import annotations

import hashlib

from stele.gateway.errors import Refusal
from stele.gateway.prepared import Batch, Row
from stele.gateway.session import Command, Session
from stele.gateway.words import Words
from stele.wire.locks import Lock
from stele.wire.postgres import LOCK_NOT_AVAILABLE

_EXCLUSIVE = (
    "access exclusive",
    "exclusive",
    "row exclusive",
    "share row exclusive",
    "share update exclusive",
)
_SHARED = ("access share", "row share", "share")
"""The modes that do not conflict with each other."""


def lock_tables(words: Words) -> Command:
    """Parse the words after LOCK. Raises Refusal."""
    words.accept("table")
    labels: list[str] = []
    while not labels or words.accept(","):
        words.accept("only")
        words.accept("public .")
        labels.append(words.name())
    is_shared = False
    if words.accept("in"):
        is_shared = words.expect(*_EXCLUSIVE, *_SHARED) in _SHARED
        words.expect("mode")
    waits = not words.accept("nowait")

    async def run(session: Session, _: Row) -> Batch:
        session.transactions.check_in_block("LOCK TABLE")
        for label in labels:
            # The keys of advisory locks are decimal numbers, so they differ from this one.
            key = "t" + hashlib.sha256((await session.table(label)).name.encode()).hexdigest()[:31]
            if not await session.lock(Lock(key, is_shared), waits=waits, is_of_transaction=True):
                raise Refusal(LOCK_NOT_AVAILABLE, f'could not obtain lock on relation "{label}"')
        return Batch(tag="LOCK TABLE")

    return Command(run)
