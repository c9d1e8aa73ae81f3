"""The statement that lists a ledger's changes, for `stele changes` and the console."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta

from stele.client.errors import Invalid
from stele.client.times import time_text
from stele.format.limits import INTEGER_MAX
from stele.query.syntax.tokens import PERMISSIVE
from stele.wire.acts import ActPage

COLUMNS = (
    *("block", "ordinal", "tx", "time", "time_from", "recorded", "principal", "claimed_user", "context"),
    *("table_name", "key", "version", "operation", "before", "after", "changed", "erased"),
)

ACT_COLUMNS = (*COLUMNS, "act", "reason")

_UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days", "w": "weeks"}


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


def coverage(wanted: ChangeFilter, head_seq: int, page: ActPage | None = None) -> str:
    """Describe for the user which blocks a search covers. `page` is its first response from /acts."""
    blocks = replace(wanted, newest=False).blocks(head_seq)
    if blocks.start > head_seq:
        return f"block {blocks.start} is beyond the journal, which ends with block {head_seq}"
    if page is not None:
        blocks = range(page.first_seq, page.last_seq + 1)
    if not blocks:
        return "the period has no blocks of its own; mirrored changes count by their commit times"
    return f"the period {'lies within' if page is None else 'has'} blocks {blocks[0]} to {blocks[-1]}"


def quoted(name: str) -> str:
    """A name as an identifier that matches only itself."""
    return '"' + name.replace('"', '""') + '"'


def bound_of(text: str | None, *, is_end: bool = False) -> int | str | None:
    """Parse a block number, a date, a time, or an age such as 7d. Return a block number or a time.

    A date means the start of that day in UTC, or its last microsecond with `is_end`. An end in the future
    gives None. Raises Invalid.
    """
    if text is None:
        return None
    if re.fullmatch(r"[0-9]{1,15}", text):
        return int(text)
    if duration := re.fullmatch(r"([0-9]{1,9})([smhdw])", text):
        try:
            return time_text(datetime.now(UTC) - timedelta(**{_UNITS[duration[2]]: int(duration[1])}))
        except OverflowError:
            raise Invalid(f"the duration {text} begins before the year 1") from None
    if re.fullmatch(r"[0-9]{4}-[0-9]{2}-[0-9]{2}", text):
        text += "T23:59:59.999999Z" if is_end else "T00:00:00Z"
    try:
        time = time_text(text)
    except Invalid as error:
        raise Invalid(f"{error}; or give a block, a date, or a duration such as 7d or 12h") from error
    return None if is_end and time > time_text(datetime.now(UTC)) else time
