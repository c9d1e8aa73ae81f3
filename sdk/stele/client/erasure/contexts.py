"""Decide which transaction metadata (contexts) to erase together with a person's documents."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any

from msgspec.structs import replace

from stele.client.erasure.inventory import concurrently
from stele.client.erasure.plans import PlannedDocument, versions_in
from stele.client.erasure.search import Survey
from stele.client.errors import counted
from stele.format.erasure import CONTEXT_REASON
from stele.rules.contexts import is_content
from stele.rules.system import CONTEXTS_TABLE
from stele.wire.inventory import StoredRevision


class Contexts:
    """Decides which transaction contexts to erase along with the documents of an erasure plan."""

    def __init__(self, survey: Survey, going: Iterable[PlannedDocument]) -> None:
        self._survey = survey
        self._gone = {(*each.place, version) for each in going for version in versions_in(each.versions)}
        self._table = survey.system_table(CONTEXTS_TABLE)
        self._of_users = {each.id for each in survey.tables.values() if not each.system}

    async def among(self, documents: Iterable[PlannedDocument]) -> list[PlannedDocument]:
        """Return `documents`, marking a transaction context as kept if it must not be erased.

        A context is a transaction's metadata. The transaction's unerased revisions may still need it.
        """

        async def judged(document: PlannedDocument) -> PlannedDocument:
            if document.table != self._table or not document.parts:
                return document
            block = await self._block(self._survey.stored[document.place][0].seq)
            return await self._judged(document, block, even_shared=True)

        return await concurrently(judged, documents)

    async def following(self) -> list[PlannedDocument]:
        """Plan the erasure of the transaction contexts of revisions that are or will be erased.

        Omits contexts that the selection already includes.
        """
        table, survey = self._table, self._survey
        if table is None or survey.selection.is_listed:
            return []
        seqs = {
            each.seq
            for place, revisions in survey.stored.items()
            for each in revisions
            if each.has_context and (each.erased is not None or (*place, each.version) in self._gone)
        }
        await survey.protection(table)
        found = await concurrently(lambda seq: self._of_block(table, seq), sorted(seqs))
        return [each for each in found if each is not None]

    async def _block(self, seq: int) -> dict[str, Any]:
        return await self._survey.search.session.get(f"/blocks/{seq}", dict[str, Any])

    async def _of_block(self, table: str, seq: int) -> PlannedDocument | None:
        block, survey = await self._block(seq), self._survey
        place = table, block["header"]["tx"]
        if place in survey.stored:
            return None  # The selection names the table of contexts.
        erased = next(
            (each.get("erased") for each in block["revisions"] if each["leaf"]["table"] == table), None
        )
        at = datetime.fromisoformat(block["header"]["at"])
        survey.stored[place] = [StoredRevision(place[1], 0, seq, at, size_bytes=0, erased=erased)]
        return await self._judged(
            await survey.judge(place), block, even_shared=survey.selection.shared_contexts
        )

    async def _judged(
        self, context: PlannedDocument, block: dict[str, Any], *, even_shared: bool
    ) -> PlannedDocument:
        if not context.parts:
            return context
        seq, at = block["header"]["seq"], datetime.fromisoformat(block["header"]["at"])
        staying = [
            leaf
            for leaf in (each["leaf"] for each in block["revisions"] if "erased" not in each)
            if leaf["table"] in self._of_users
            and (leaf["table"], leaf["key"], leaf["version"]) not in self._gone
        ]
        for leaf in staying:
            if rule := await self._survey.keeping(leaf["table"], leaf["key"], at):
                return _as_shared(
                    context, f"block {seq} wrote contents of {leaf['table']} that a {rule} keeps"
                )
        contents = sum(is_content(leaf["table"], leaf["key"], leaf["op"]) for leaf in staying)
        # A repeated erasure has its first reason, which may state that no contents stay.
        if contents and (not even_shared or context.reason == CONTEXT_REASON):
            return _as_shared(
                context, f"block {seq} also wrote {counted(contents, 'revision')} that will stay"
            )
        return context


def _as_shared(context: PlannedDocument, why: str) -> PlannedDocument:
    # Not "hold": a list proves only holds that cover the key of the kept document.
    return replace(context, parts=(), approval=None, kept=context.versions, kept_by="shared", why=why)
