"""The statement that lists a ledger's changes, for `stele changes` and the console."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from msgspec.structs import asdict

from stele.client.errors import Invalid
from stele.client.times import time_text
from stele.common.time_spans import parse_block_or_span
from stele.format.errors import InvalidTime
from stele.format.limits import INTEGER_MAX
from stele.query.syntax.tokens import PERMISSIVE
from stele.wire.acts import Act, ActPage

COLUMNS = (
    *("block", "ordinal", "tx", "time", "time_from", "recorded", "principal", "claimed_user", "context"),
    *("table_name", "key", "version", "operation", "before", "after", "changed", "erased"),
)

ACT_COLUMNS = (*COLUMNS, "act", "reason")


@dataclass(frozen=True, kw_only=True)
class ChangeFilter:
    """Which of a ledger's changes to list.

    `since` and `until` are inclusive block numbers or times, as `bound_of` parses them. `first_block` and
    `last_block` narrow that range. `by` matches the authenticated principal, or the end user that the
    application named. `newest` lists the newest changes first.
    """

    since: int | str | None = None
    until: int | str | None = None
    first_block: int | None = None
    last_block: int | None = None
    table: str | None = None
    key: str | None = None
    by: str | None = None
    limit: int | None = None
    newest: bool = False

    def statement(self, columns: tuple[str, ...] = COLUMNS, offset: int = 0) -> tuple[str, list[object]]:
        """The statement in PartiQL, and its parameters. No value becomes part of the text."""
        filters = {
            "c.block >= ?": self.first_block,
            "c.block <= ?": self.last_block,
            "c.table_name = ?": self.table,
            'c."key" = ?': self.key,
            '? IN (c.principal, c.claimed_user, CAST(c.context."user" AS STRING))': self.by,
        }
        conditions = {text: value for text, value in filters.items() if value is not None}
        selected = ", ".join(f"c.{quoted(name)}" for name in columns)
        text = f"SELECT {selected} FROM changes(?, ?) AS c"  # noqa: S608
        if self.by is not None:  # A context whose user is an object names nobody.
            text = f"{PERMISSIVE} {text}"
        parameters: list[object] = [self.since, self.until, *conditions.values()]
        if conditions:
            text += " WHERE " + " AND ".join(conditions)
        # A cosigned answer keeps only an order that its statement names.
        text += " ORDER BY c.block DESC, c.ordinal DESC" if self.newest else " ORDER BY c.block, c.ordinal"
        if self.limit is not None:
            text += " LIMIT ?"
            parameters.append(self.limit)
        if offset:
            text += " OFFSET ?"
            parameters.append(offset)
        return text, parameters

    def blocks(self, head_seq: int) -> range:
        """The blocks to search, in their order. Only the node can narrow them by times."""
        first = max(each for each in (0, self.since, self.first_block) if isinstance(each, int))
        last = min(each for each in (head_seq, self.until, self.last_block) if isinstance(each, int))
        return range(first, last + 1)[:: -1 if self.newest else 1]

    def within(self, part: range) -> ChangeFilter:
        """Return this filter limited to the block numbers in `part`; unchanged if `part` is empty."""
        if not part:
            return self
        return replace(self, first_block=min(part[0], part[-1]), last_block=max(part[0], part[-1]))

    def resumed(self, seq: int) -> ChangeFilter:
        """The rest of the search, from a block on."""
        return replace(self, last_block=seq) if self.newest else replace(self, first_block=seq)

    def acts_query(self) -> dict[str, str]:
        """This filter as query parameters for GET /acts, which lists events such as erasures."""
        texts = {name: getattr(self, name) for name in ("since", "until", "table", "key", "by")}
        query = {name: text for name, text in texts.items() if isinstance(text, str)}
        blocks = replace(self, newest=False).blocks(INTEGER_MAX)
        query |= {"first_seq": str(blocks.start), "last_seq": str(blocks.stop - 1)}
        return query | {"newest": "true"} if self.newest else query


def coverage(wanted: ChangeFilter, head_seq: int, page: ActPage) -> str:
    """Describe for the user which blocks a search covers. `page` is its first response from /acts."""
    blocks = replace(wanted, newest=False).blocks(head_seq)
    if blocks.start > head_seq:
        return f"block {blocks.start} is beyond the journal, which ends with block {head_seq}"
    blocks = range(page.first_seq, page.last_seq + 1)
    if not blocks:
        return "no block was recorded in the period"
    return f"the period has blocks {blocks[0]} to {blocks[-1]}"


def quoted(name: str) -> str:
    """A name as an identifier that matches only itself."""
    return '"' + name.replace('"', '""') + '"'


def bound_of(text: str | None, *, is_end: bool = False) -> int | str | None:
    """Parse a block number or a time. Return the block, or the time's first instant; its last with `is_end`.

    An end in the future gives None. Raises Invalid.
    """
    if text is None:
        return None
    try:
        bound = parse_block_or_span(text)
    except InvalidTime as error:
        raise Invalid(str(error)) from error
    if isinstance(bound, int):
        return bound
    if not is_end:
        return time_text(bound.first)
    return None if bound.last > datetime.now(UTC) else time_text(bound.last)


def listed_row(entry: Mapping[str, Any] | Act) -> dict[str, Any]:
    """A row of `changes()` or an act, as a row of `stele changes` and of the console's file."""
    if isinstance(entry, Act):
        return dict.fromkeys(COLUMNS) | asdict(entry) | {"recorded": entry.time}
    claimed = entry["claimed_user"]
    return {**entry, "claimed_user": user_in(entry["context"]) if claimed is None else claimed}


def user_in(context: object) -> str | None:
    """The end user that a transaction's context names."""
    user = context.get("user") if isinstance(context, dict) else None
    return user if isinstance(user, str) else None
