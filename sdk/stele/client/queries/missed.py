"""Warn if a receipt's query may miss stored log records, such as unparsed lines. Warnings are unproved.

When the client makes a receipt, it looks for names in the other form, and for unparsed records. It scans each
table whose first keys look like the keys that the receiver gives to events. The scan has the query's time
limit, and the client warns if the scan cannot finish.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from stele.client.errors import SteleError, counted
from stele.client.models import QueryRows
from stele.format.event_keys import is_event_key
from stele.query.errors import QueryError
from stele.query.missed import DOTTED, UNPARSED, named_paths, unparsed_warning
from stele.query.syntax.parser import parse
from stele.query.syntax.schema import quoted
from stele.query.syntax.tokens import PERMISSIVE
from stele.query.syntax.tree import Name, sources_in

_SAMPLED_KEYS = 100


async def missed_warnings(statement: str, ask: Callable[[str], Awaitable[QueryRows]]) -> list[str]:
    """Warn of log records that a query misses: unparsed ones, or those that spell a field differently.

    The check needs a table scan, so it skips tables whose keys do not look like those of log records.
    """
    try:
        tree, _, past = parse(statement)
    except QueryError as error:  # The nodes may have a newer parser.
        return [f"records without fields were not looked for: {error}"]
    paths = named_paths(tree)
    fields = [name for name in UNPARSED if (name,) not in paths]
    # Naming the paths makes the node warn of their other spellings.
    read = [*((name,) for name in fields), *sorted(each for each in paths if "." in ".".join(each))]
    counts = ", ".join(f"COUNT(r.{'.'.join(map(quoted, each))})" for each in read)
    names = [each.expression for each in sources_in(tree) if isinstance(each.expression, Name)]
    tables = [past[each.text].table if each.text in past else each for each in names if not each.is_query]
    warnings = []
    for table in sorted({quoted(each.text) for each in tables if read and isinstance(each, Name)}):
        try:
            keys = (await ask(f"SELECT VALUE k FROM {table} AS r BY k LIMIT {_SAMPLED_KEYS}")).rows  # noqa: S608
            if not any(isinstance(key, str) and is_event_key(key) for key in keys):
                continue
            found = await ask(f"{PERMISSIVE} SELECT VALUE [{counts}] FROM {table} AS r")  # noqa: S608
        except SteleError as error:
            if error.slug != "query-invalid":  # Otherwise the name is not a table, or has no such fields.
                warnings.append(f"records without fields were not looked for in {table}: {error}")
            continue
        warnings += [each for each in found.warnings + found.notices if each.startswith(DOTTED)]
        warnings += [
            f"a condition may miss {counted(count, 'document')} of {table}: {unparsed_warning(name)}"
            for name, count in zip(fields, found.rows[0], strict=False)
            if count
        ]
    return warnings
