"""Find the holds that an erasure list or plan names, and that a restore has lost."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import msgspec

from stele.client.erasure.inventory import Inventories
from stele.client.erasure.plans import Place, PlannedDocument, has_version
from stele.client.errors import Conflict, NotFound
from stele.client.session import LedgerSession
from stele.client.tables.retention import Retentions
from stele.format.hold import Hold
from stele.format.names import table_name
from stele.rules.holds import is_concealed, open_hold
from stele.verify import shape
from stele.verify.catalogue import parse_table
from stele.verify.erasure_list import Kept, ListReport, Ranges
from stele.verify.history import CATALOGUE
from stele.verify.proof_shape import ShownBlock


class LostHold(str):
    """An erasure plan's warning about a hold that is missing from the restored ledger."""

    __slots__ = ()


@dataclass(eq=False, repr=False)
class LostHolds:
    """Finds legal holds that an erasure list or plan records, but that the server lacks after a restore."""

    _session: LedgerSession
    _inventories: Inventories
    _retention: Retentions

    async def of_lists(self, reports: Sequence[ListReport]) -> list[LostHold]:
        """Return a warning for each legal hold that `reports` record and the restored ledger still lacks."""
        tables = {each.id for each in (await self._inventories.inventory()).tables}
        erased: dict[Place, list[Ranges]] = {}
        for each in (each for report in reports for each in report.erased):
            erased.setdefault((each.table, each.key), []).append(each.versions)
        shown: dict[str, set[int]] = {}
        keeping: dict[tuple[str, int], list[tuple[Kept, str | None]]] = {}
        for report in reports:
            for table, hold_id in report.holds:
                shown.setdefault(table, set()).add(hold_id)
            for kept, rule in zip(report.kept, report.rules, strict=True):
                if kept.hold is not None:
                    keeping.setdefault((kept.table, kept.hold), []).append((kept, rule))
        lost = []
        for table in sorted(shown.keys() & tables):
            present = await self._present(table)
            placed = {each: await self._placed(table, each) for each in sorted(shown[table])}
            # A list conceals the terms of a hold that kept none of its documents, so only a count is left.
            has_fewer = sum(each is None for each in placed.values()) > sum(
                placed.get(each.id) is None for each in present
            )
            for hold_id, hold in placed.items():
                known = present if hold is None else [*present, hold]
                exposed = [
                    (kept, rule)
                    for kept, rule in keeping.get((table, hold_id), ())
                    if not any(each.covers(kept.key) for each in known) and not _was_released(kept, erased)
                ]
                if exposed:
                    keys = _keys_text([kept.key for kept, _ in exposed])
                    lost.append(_lost(f"{exposed[0][1]} on table {table} kept {keys}"))
                elif hold is None and has_fewer and (table, hold_id) not in keeping:
                    lost.append(_lost(f"hold {hold_id} on table {table} is in a list"))
        return lost

    async def check_resumed(
        self, earlier: Iterable[PlannedDocument], documents: Iterable[PlannedDocument]
    ) -> None:
        """Raise Conflict if resuming an erasure would erase documents whose legal hold a restore has lost."""
        going = {each.place for each in documents if each.parts}
        freed: dict[tuple[str, int], list[str]] = {}
        for each in earlier:
            if each.hold is not None and each.place in going:
                freed.setdefault((each.table, each.hold), []).append(each.key)
        lost = []
        for (table, hold_id), keys in sorted(freed.items()):
            hold = await self._placed(table, hold_id)
            if exposed := [key for key in keys if hold is None or not hold.covers(key)]:
                lost.append(f"hold {hold_id} on table {table} kept {_keys_text(exposed)}")
        if lost:
            raise Conflict(
                f"nothing was erased: {'; '.join(lost)}, and the restored ledger lacks that hold. Place it "
                "again, or begin a new erasure if it was released"
            )

    async def _present(self, table: str) -> list[Hold]:
        holds = (await self._retention.retention(table, verify=False)).holds
        return [
            Hold(each.id, each.by, each.reason, each.key, each.prefix)
            for each in holds
            if each.table_id == table
        ]

    async def _placed(self, table: str, hold_id: int) -> Hold | None:
        """The hold that block `hold_id` of this journal has placed on the table, even if it is released."""
        try:
            block = await self._session.get(f"/blocks/{hold_id}", ShownBlock)
        except NotFound:
            return None
        for each in block.revisions:
            if (each.leaf.table, each.leaf.key) != (CATALOGUE, table_name(table)):
                continue
            found = parse_table(each.leaf.key, msgspec.json.encode(each.data), hold_id, each.leaf.prev_seq)
            for hold in found.entry.holds:
                if hold.id == hold_id and (hold.table_id or found.id) == table:
                    return open_hold(hold, shape.canonical(block.info))[0] if is_concealed(hold) else hold
        return None


def _was_released(kept: Kept, erased: dict[Place, list[Ranges]]) -> bool:
    """Whether a legal hold must have been released, because the newest version it protected was erased."""
    return any(has_version(each, kept.versions[-1][1]) for each in erased.get((kept.table, kept.key), ()))


def _keys_text(keys: Sequence[str]) -> str:
    distinct = [*dict.fromkeys(keys)]
    return repr(distinct[0]) + (f" and {len(distinct) - 1} more" if len(distinct) > 1 else "")


def _lost(fact: str) -> LostHold:
    return LostHold(f"{fact}, and the ledger lacks that hold: place it again, unless it was released")
