"""DROP TABLE: the order of the drops, and the foreign keys that go first."""

from __future__ import annotations

from collections.abc import Sequence

from stele.query.postgres.relations import Tables
from stele.query.postgres.schema_steps import Step
from stele.query.postgres.table_draft import TableDraft
from stele.query.syntax.schema import DropTable
from stele.rules.references import keys_of


def drop_tables(tables: Tables, names: Sequence[str], *, is_optional: bool, cascades: bool) -> list[Step]:
    """The steps that drop tables, by their stored names. Raises Invalid.

    Children go before their parents, and keep their keys for UNDROP. Only a cycle loses keys.
    """
    steps: list[Step] = []
    rest = [*dict.fromkeys(names)]
    while rest:
        referenced = {key.table for name in rest for key in keys_of(tables[name]) if key.table != name}
        name = next((each for each in rest if each not in referenced), rest[0])
        draft, what = TableDraft(tables[name], tables), f"table {tables[name].label}"
        staying = [each for each in tables.values() if each.name not in rest]
        steps += draft.drop_referring(staying, what, cascades=cascades)
        rest.remove(name)
        steps += draft.drop_referring([tables[each] for each in rest], what, cascades=True)
        steps.append(DropTable(name, is_optional))
        tables = {other: each for other, each in draft.tables.items() if other != name}
    return steps
