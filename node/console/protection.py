"""The retention and holds that pages show for a table or a document."""

from __future__ import annotations

from typing import NamedTuple

from node.api.edge.route import Call
from node.console.own_api import OwnApi, Refused
from stele.format.hold import Hold
from stele.format.times import format_time, parse_time
from stele.rules.erasure import DAY_US, END_OF_TIME_US
from stele.wire import retention as wire


class Protection(NamedTuple):
    """The rules on erasure for a table or document: days to keep, days until expiry, and legal holds."""

    keep_days: int
    erase_after_days: int | None
    holds: list[wire.Hold]

    def kept_until(self, written_at: str) -> str:
        """The time until which content that was written at `written_at` must be kept."""
        return format_time(min(parse_time(written_at) + self.keep_days * DAY_US, END_OF_TIME_US))


async def protection_of(
    call: Call, api: OwnApi, table: str, key: str | None = None, *, ledger: str = ""
) -> Protection | None:
    """Fetch the retention and holds of a table, or of its document `key`. `ledger` defaults to the URL's.

    None if the reader may not see it, or there is no such table. Raises Refused.
    """
    try:
        rules = await api.get(
            call, "ledgers", ledger or call.names[0], "tables", table, "retention", kind=wire.TableRules
        )
    except Refused as refused:
        if refused.slug not in ("forbidden", "table-unknown", "table-dropped"):
            raise
        return None
    holds = [
        each
        for each in rules.holds
        if each.table_id == rules.table_id
        and (key is None or Hold(each.id, each.by, each.reason, each.key, each.prefix).covers(key))
    ]
    return Protection(rules.keep_days or 0, rules.erase_after_days, holds)
