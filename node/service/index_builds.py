"""Waits for the build of an index that restricts writes, so that success means that it is in force."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from node.problems import Problem
from node.service.sender import Sender
from node.service.stored_refusals import is_of_one_document
from node.service.writer import Writer
from storage.commands import CreateIndex, CreateProvableIndex, DropIndex
from storage.index.reading import IndexInfo


async def await_builds(
    writer: Writer, ledger: str, indexes: Collection[tuple[str, str]], timeout_s: float
) -> None:
    """Wait until none of these (table, index) is being built, or for the timeout."""

    def is_building(table: str, name: str) -> bool:
        state = writer.store.machine.ledgers.get(ledger)
        found = None if state is None else state.tables.get(table)
        return (
            found is not None and name in found.indexes and found.indexes[name].progress.state == "building"
        )

    await writer.upkeep_news.hasten(lambda: not any(is_building(*each) for each in indexes), timeout_s)


@dataclass
class IndexBuild:
    """The build of the index that `command` creates."""

    writer: Writer
    sender: Sender
    command: CreateIndex

    @property
    def restricts_writes(self) -> bool:
        return self.command.unique or isinstance(self.command, CreateProvableIndex)

    async def drop_if_failed(self, known: IndexInfo | None) -> None:
        """Drop the failed index of an earlier attempt. It stays if that attempt has stopped waiting."""
        if known is not None and known.state == "failed":
            await self._drop(known.created_seq)

    async def wait(self, created_seq: int, timeout_s: float) -> None:
        """Wait until the index of block `created_seq` is ready. Raises Problem, also after the timeout.

        If documents violate the index, it is dropped.
        """
        command = self.command
        is_provable = isinstance(command, CreateProvableIndex)
        cause = "a document does not fit it" if is_provable else "documents have equal values"
        await await_builds(self.writer, command.ledger, [(command.table, command.index)], timeout_s)
        if (index := self._index(created_seq)).state == "building":
            raise Problem(
                "index-building",
                f"index {command.index!r} is still being built, which fails if {cause}: "
                "`stele index list` shows its state",
            )
        if index.state != "failed":
            return
        await self._drop(created_seq)
        is_misfit = is_provable and is_of_one_document(index.detail)
        detail = index.detail if self.sender.principal.may("read", command.ledger, command.table) else cause
        raise Problem(
            "constraint-violation" if is_misfit else "unique-violation",
            f"index {command.index!r} was not created: {detail}",
            table=command.table,
            constraint=command.index,
        )

    def _index(self, created_seq: int) -> IndexInfo:
        for each in self.writer.store.view(self.command.ledger).indexes(self.command.table):
            if each.created_seq == created_seq:
                return each
        detail = f"index {self.command.index!r} was dropped during its build: create it again"
        raise Problem("index-unknown", detail)

    async def _drop(self, created_seq: int) -> None:
        writer, sender, command = self.writer, self.sender, self.command
        origin = writer.origin(*writer.new_stamp(), command.by, command.ledger_id)
        drop = DropIndex(command.ledger, command.table, command.index, *origin, created_seq=created_seq)
        writer.accepted(drop, await writer.define(drop, sender.principal, sender.import_id()))
