"""Stops a run of `stele schema apply` from repeating statements after another run has taken over."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary

from node.access.roles import Principal, require
from node.problems import Problem
from node.service.views import Views
from stele.wire.schema_claims import RECORDS, claim_of


class SchemaClaims:
    def __init__(self, views: Views) -> None:
        self._views = views
        self._locks = WeakValueDictionary[str, asyncio.Lock]()

    @asynccontextmanager
    async def held(self, principal: Principal, ledger: str, statement: str) -> AsyncIterator[None]:
        """Lock out other statements of `stele schema apply` on a ledger while this one runs.

        Raises Problem if another run has taken over the statement's schema file. A statement from another
        client takes no lock.
        """
        if (claim := claim_of(statement)) is None:
            yield
            return
        key, version = claim
        require(principal, "read", ledger, RECORDS)
        async with self._locks.setdefault(ledger, asyncio.Lock()):
            record = self._views.store.view(ledger).get(RECORDS, key)
            if record is None or record.version != version:
                raise Problem("version-mismatch", f"another run has taken over file {key}")
            yield
