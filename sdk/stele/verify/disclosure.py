"""Warn if a receipt discloses the key, reason and author of a legal hold."""

from __future__ import annotations

import msgspec

from stele.rules.holds import is_concealed
from stele.rules.table import TableEntry
from stele.verify.catalogue import CATALOGUE


def hold_warnings(receipt: bytes) -> list[str]:
    """A warning for each table whose legal holds are readable in a verified receipt or erasure list."""
    shown: dict[str, set[int]] = {}
    waiting = [msgspec.json.decode(receipt)] if b'"holds"' in receipt else []
    while waiting:
        match waiting.pop():
            case {"leaf": {"table": table}, "data": data} if table == CATALOGUE:
                entry = msgspec.convert(data, TableEntry)
                shown.setdefault(entry.name, set()).update(
                    each.id for each in entry.holds if not is_concealed(each)
                )
            case dict(members):
                # These members have users' values, which may look like entries.
                waiting += [
                    members[name] for name in members.keys() - {"data", "rows", "parameters", "types"}
                ]
            case list(items):
                waiting += items
    return [
        f"the receipt shows the key, reason and author of hold {', '.join(map(str, sorted(ids)))} on table "
        f"{table!r}: `stele hold conceal` keeps holds out of later receipts of the present"
        for table, ids in sorted(shown.items())
        if ids
    ]
