"""The names of tables: their labels, and the name or id that a reader has typed into a form."""

from __future__ import annotations

from node import limits
from node.api.edge.route import Call
from node.console.own_api import OwnApi, Refused
from node.console.similar_names import similar_name
from node.problems import Problem
from stele.format.names import is_table_id, split_table_id, table_number
from stele.wire.ledgers import TableInfo, TableList


async def table_named(call: Call, api: OwnApi, ledger: str, typed: str) -> str:
    """The name of a present or dropped table. Raises Refused, and Problem with a similar name."""
    name, number = split_table_id(typed)
    try:
        found = await api.get(call, "ledgers", ledger, "tables", name or typed, kind=TableInfo)
    except Refused as refused:
        if refused.slug not in ("table-unknown", "forbidden", "route-unknown"):  # The last is for "..".
            raise
        listed = await api.get(call, "ledgers", ledger, "tables", kind=TableList, limit=limits.PAGE_LIMIT_MAX)
        meant = similar_name(name, (each.name for each in listed.tables))
        similar = f" Did you mean {meant}?" if meant else ""
        among = " on which you have a role" if refused.slug == "forbidden" else ""
        raise Problem(
            refused.slug, f"There is no table “{name}”{among}.{similar}", field="table"
        ) from refused
    # A smaller number may be that of a dropped table with the same name.
    if is_table_id(typed) and not (number.isdecimal() and int(number) <= table_number(found.id)):
        raise Problem(
            "table-unknown", f"There is no table “{typed}”. Did you mean {found.id}?", field="table"
        )
    return name


async def labels_of(call: Call, api: OwnApi, ledger: str, table: str) -> list[str]:
    """The labels of a table and its parts; none if the reader may not see the table. Raises Refused."""
    try:
        found: TableInfo = await api.get(call, "ledgers", ledger, "tables", table, kind=TableInfo)
    except Refused as refused:
        if refused.slug not in ("forbidden", "table-unknown", "table-dropped"):
            raise
        return []
    return found.labels
