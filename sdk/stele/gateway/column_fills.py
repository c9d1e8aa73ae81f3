"""Runs the statements of migrations that write a column of every row, for `stele.commit_in_parts`.

A new column with a default is added in three steps: without NOT NULL and with a check that marks it as
unfinished; the updates of the rows; and NOT NULL without the marker. A repeated statement finds the marker,
and continues.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import aclosing

from msgspec.structs import replace

from stele.client.errors import NotFound, SteleError
from stele.client.queries.postgres import Part, Statement, sqlstate_of
from stele.client.schema.effects import entry_of, postgres_effects
from stele.gateway.backfill import Backfill, check_updatable, defaults_of, pages_of
from stele.gateway.errors import NOT_SUPPORTED, Refusal, refusal_of
from stele.gateway.session import Session
from stele.query.errors import QueryInvalid
from stele.query.postgres.constraints import CHECK_VIOLATION, FOREIGN_KEY_VIOLATION, NOT_NULL_VIOLATION
from stele.query.postgres.new_columns import NewColumns, filled_nulls, new_columns
from stele.query.postgres.quoting import quote_ident
from stele.query.postgres.schema_steps import Redeclare, columns_of
from stele.query.postgres.types import of_field
from stele.rules.declaration import Check, Declaration, Field
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated
from stele.rules.references import References
from stele.wire.ledgers import TableInfo
from stele.wire.postgres import command_tag

_PASSES_MAX = 3
_OF_EACH_ATTEMPT = ("timestamptz", "timestamp", "uuid")
"""The types whose defaults Django computes anew for each attempt, as for `auto_now_add`."""
_OTHER_WRITERS = "puts and bulk loads get no default, so make them set the columns, and then "
_WITHOUT_DEFAULT = "add a nullable column without a default (Django: null=True)"


async def add_columns(session: Session, statement: Statement) -> Part | None:
    """Run an ALTER TABLE that adds columns with defaults to a table with rows; None for other statements."""
    try:
        new = new_columns(statement.text, statement.time_zone)
    except QueryInvalid:
        return None  # The node will refuse the statement, and say why.
    if new is None:
        return None
    tables = await session.tables()
    if (table := tables.get(new.table)) is None:
        return None
    warnings: tuple[str, ...] = ()
    if _marker(table, new) is not None:
        await session.transactions.commit_part()
    elif await _has_rows(session, table):
        await session.statements.describe(statement.text, time_zone=statement.time_zone)
        if not (added := await _checked_columns(session, statement, new, tables)):
            return None
        always = " OR ".join(f"{quote_ident(each.name)} IS NULL" for each in added)
        marker = f"{new.marker}{table.read_seq} CHECK ({always} OR true)"
        begin = statement._replace(text=f"{new.nullable_text}\n, ADD CONSTRAINT {marker}")
        warnings = (await _begin(session, begin)).warnings
    else:
        return None
    try:
        return (await _finish(session, statement, new))._replace(warnings=warnings)
    except SteleError as error:
        refusal = refusal_of(error)
        cause = _OTHER_WRITERS if refusal.sqlstate == NOT_NULL_VIOLATION else ""
        detail = f"{refusal}. The new columns are not yet filled: {cause}repeat this statement to continue"
        raise Refusal(refusal.sqlstate, detail, **refusal.fields) from error


async def fill_nulls(session: Session, statement: Statement) -> Part | None:
    """Run Django's `UPDATE t SET c = constant WHERE c IS NULL` in parts. None for other statements."""
    tables = await session.tables()
    declarations = {name: each.declaration or Declaration() for name, each in tables.items()}
    if (found := filled_nulls(statement.text, declarations, statement.time_zone)) is None:
        return None
    table, column = found
    await check_updatable(session, tables[table], "keep the column nullable")
    count = await Backfill(session, table, [column], await defaults_of(session, [column])).run()
    return Part((), [], command_tag("UPDATE", count))


async def _begin(session: Session, statement: Statement) -> Part:
    try:
        return await session.transactions.write_part(statement)
    except SteleError as error:
        if sqlstate_of(error) != CHECK_VIOLATION:
            raise
        detail = f"{error}. The new columns are null until they are filled, so add the CHECK afterwards"
        raise Refusal(NOT_SUPPORTED, detail) from error


def _marker(table: TableInfo, new: NewColumns) -> Check | None:
    checks = (table.declaration or Declaration()).checks
    return next((each for each in checks if each.name.startswith(new.marker)), None)


async def _has_rows(session: Session, table: TableInfo) -> bool:
    """Whether the transaction sees a row. False if it may not read the table."""
    transactions = session.transactions
    source = transactions.of_ledger() if transactions.writes else session.statements
    query = Statement(f"SELECT 1 FROM {quote_ident(table.name)} LIMIT 1")  # noqa: S608
    try:
        return bool([row async for part in source.run(query) for row in part.rows])
    except SteleError as error:
        if sqlstate_of(error) != "42501":
            raise
        return False  # An empty table gets its column all the same.


async def _checked_columns(
    session: Session, statement: Statement, new: NewColumns, tables: dict[str, TableInfo]
) -> list[Field]:
    """Return the columns to fill, and commit the earlier statements. Raises Refusal if the fill must fail."""
    table, steps = tables[new.table], postgres_effects(statement.text, tables, statement.time_zone)
    if not steps or not isinstance(step := steps[0], Redeclare) or step.after is None:
        return []
    former = {each.name for each in (step.before or Declaration()).fields}
    added = [each for each in step.after.fields if each.name not in former and each.plain_default]
    if not added:
        return []
    await check_updatable(session, table, _WITHOUT_DEFAULT)
    if any(each.notes.identity for each in added):
        detail = "add a plain integer column, number the rows, and then ADD GENERATED BY DEFAULT AS IDENTITY"
        raise Refusal(NOT_SUPPORTED, f"table {table.name!r} has rows, which get no serial numbers: {detail}")
    written = {(each.name, each.plain_default, each.not_null) for each in new.fields}
    is_changed = any((each.name, each.plain_default, each.not_null) not in written for each in added)
    if len(steps) > 1 or step.write_once or is_changed:
        detail = "add a column with a default in a statement of its own, and UNIQUE in the next one"
        raise Refusal(NOT_SUPPORTED, f"table {table.name!r} has rows: {detail}")
    await session.statements.describe(f"DELETE FROM {quote_ident(table.name)}")  # noqa: S608 - for the rights
    await session.transactions.commit_part()
    await _check_rows(session, table.name, step.after, added, tables)
    if (await session.ledger.retention(table.name, verify=False)).erase_after_days is not None:
        session.notify("WARNING", "01000", f"the fill changes each row of {table.name}, so it expires later")
    return added


async def _check_rows(
    session: Session, table: str, after: Declaration, added: Sequence[Field], tables: dict[str, TableInfo]
) -> None:
    """Raise Refusal if the defaults would violate a constraint in some row."""
    names, values = {each.name for each in added}, await defaults_of(session, added)
    checks = tuple([each for each in after.checks if names & columns_of(each.condition)])
    used = names.union(*[columns_of(each.condition) for each in checks])
    rules = rules_of(Declaration(tuple([each for each in after.fields if each.name in used]), checks))
    async with aclosing(pages_of(session, table)) as pages:
        async for page in pages:
            try:
                for each in page:
                    rules.check(rules.stored(each.data | next(values)))
            except ConstraintViolated as error:
                sqlstate = NOT_NULL_VIOLATION if error.rule == "not-null" else CHECK_VIOLATION
                detail = f"table {table!r} was not changed: with the default, {error.fact}"
                raise Refusal(sqlstate, detail, n=error.rule) from error
            if used == names:  # All rows are alike.
                break
    entries = {name: entry_of(each) for name, each in tables.items()}
    put = References(entries.values(), is_whole=False).referring(
        replace(entries[table], declaration=after), "", next(values)
    )
    for target, key, reference in put.targets if put else ():
        try:
            await session.ledger.get(target, key, verify=False)
        except NotFound as error:
            detail = f'the default violates foreign key constraint "{reference.name}"'
            raise Refusal(FOREIGN_KEY_VIOLATION, f"table {table!r} was not changed: {detail}") from error


def _as_begun(session: Session, column: Field, default: str) -> Field:
    """The column with the default that its fill has begun with. Raises Refusal for a contradicting one.

    Rows cannot get another value afterwards, because a client may have written the first value on purpose.
    """
    if default != column.plain_default:
        fact = f'column "{column.name}" already exists, and is being filled with {default}'
        if of_field(column).name not in _OF_EACH_ATTEMPT:
            raise Refusal("42701", f"{fact}: finish with that default, and then change it")
        session.notify("WARNING", "01000", f"{fact}, so all existing rows get that value")
    return column.with_default(default)


async def _finish(session: Session, statement: Statement, new: NewColumns) -> Part:
    """Fill the columns that a marker names, and complete their definitions."""
    table = await session.ledger.table(new.table)
    if table.declaration is None or (marker := _marker(table, new)) is None:
        raise Refusal("55000", f"table {table.name!r} was altered meanwhile: check its columns")
    fields = [each for each in new.fields if each.name in columns_of(marker.condition)]
    defaults = {each.name: each.plain_default for each in table.declaration.fields}
    begun = [_as_begun(session, each, defaults[each.name] or each.plain_default) for each in fields]
    added_seq = int(marker.name.removeprefix(new.marker))
    fill = Backfill(session, table.name, fields, await defaults_of(session, begun), added_seq)
    # Puts get no defaults, so they can add rows behind the scan.
    for _ in range(_PASSES_MAX):
        if not await fill.run():
            break
    actions = [f"DROP CONSTRAINT IF EXISTS {marker.name}"]
    for each in fields:
        actions.append(f"ALTER {quote_ident(each.name)} SET DEFAULT {each.plain_default}\n")
        actions += [f"ALTER {quote_ident(each.name)} SET NOT NULL"] * each.not_null
    text = f"ALTER TABLE {quote_ident(table.name)} {', '.join(actions)}"
    return await session.transactions.write_part(statement._replace(text=text))
