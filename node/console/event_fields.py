"""The field of a search for events: the paths that its name can mean, and whether any event has it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import product
from time import monotonic

import msgspec

from node import limits
from node.api.edge.route import Call
from node.console.contents import Documents
from node.console.own_api import OwnApi, Refused
from node.console.similar_names import similar_name
from node.console.statements import ask
from node.problems import Problem
from stele.client.queries.changes import quoted
from stele.query.syntax.tokens import PERMISSIVE
from stele.query.values.names import COMMITTED

CONSOLE_FIELD_SEARCH_S = 3.0
"""How long the whole table is searched for an event with a field, after a search of one range of time."""

_DOTS_MAX = 6
_SUGGESTED_NAMES_MAX = 1_000


def spellings(field: str) -> list[str]:
    """The query paths that user input can mean: `a.b` is `"a"."b"` or `"a.b"`. Raises Problem."""
    first, *rest = parts = field.strip().replace('"', "").split(".")
    if len(rest) > _DOTS_MAX or not all(parts):
        detail = f"A field is a name, or up to {_DOTS_MAX + 1} names with dots between them."
        raise Problem("invalid-parameter", detail, field="field")
    endings = product(*[(f'"."{name}', f".{name}") for name in rest])
    return [f'r.data."{first}{"".join(each)}"' for each in endings]


async def check_field(call: Call, api: OwnApi, ledgers: Sequence[str], table: str, field: str) -> list[str]:
    """Raise Problem if the table has events in these ledgers, and none has the field. Raises Refused.

    Returns a note if the table is too large to tell.
    """
    is_present = await _is_present(call, api, ledgers, table, field)
    if is_present or not (names := await _sampled_names(call, api, ledgers, table)):
        return []
    similar = _suggestion(field, names)
    if is_present is None:
        return [f"A short search has found no event with the field “{field}”. Check its spelling.{similar}"]
    raise Problem("invalid-parameter", f"No event has the field “{field}”.{similar}", field="field")


async def _is_present(call: Call, api: OwnApi, ledgers: Sequence[str], table: str, field: str) -> bool | None:
    """Whether any event has the field; None if the time is over first."""
    present = " OR ".join(f"{each} IS NOT MISSING" for each in spellings(field))
    text = f"{PERMISSIVE}SELECT VALUE 1 FROM {quoted(COMMITTED + table)} AS r WHERE {present} LIMIT 1"  # noqa: S608
    deadline_s = monotonic() + CONSOLE_FIELD_SEARCH_S
    for ledger in ledgers:
        if monotonic() > deadline_s:
            return None
        try:
            if (await ask(call, api, int, text, [], ledger=ledger, timeout_s=CONSOLE_FIELD_SEARCH_S)).rows:
                return True
        except Refused as refused:
            if refused.slug != "query-too-large":
                raise
            return None
    return False


async def _sampled_names(call: Call, api: OwnApi, ledgers: Sequence[str], table: str) -> list[str]:
    """The fields of the newest events in the first ledger that has any."""
    for ledger in ledgers:
        path = ("ledgers", ledger, "tables", table, "documents")
        listed = await api.get(call, *path, kind=Documents, descending="true", limit=limits.CONSOLE_PAGE_ROWS)
        names = (name for each in listed.documents for name in _names_in(each.data))
        if found := [*dict.fromkeys(names)]:
            return found[:_SUGGESTED_NAMES_MAX]
    return []


def _names_in(content: msgspec.Raw, dots: int = 0) -> Iterator[str]:
    if bytes(memoryview(content)[:1]) == b"{" and dots <= _DOTS_MAX:
        for name, value in msgspec.json.decode(content, type=dict[str, msgspec.Raw]).items():
            yield name
            yield from (f"{name}.{inner}" for inner in _names_in(value, dots + 1))


def _suggestion(field: str, names: Sequence[str]) -> str:
    similar = similar_name(field, names)
    return f" Did you mean {similar}?" if similar and similar != field else ""
