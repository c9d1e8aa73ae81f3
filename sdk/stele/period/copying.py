"""Copy tables, rules and grants to the ledger for the next day, month or year. Each step is idempotent."""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from stele.client import (
    BlockingClient,
    BlockingLedger,
    ConditionFailed,
    Conflict,
    NotFound,
    TableInfo,
)
from stele.common.observer import Observer
from stele.format.names import as_stored
from stele.journal.importing import wait_for_indexes
from stele.period.journals import tally_from
from stele.query.syntax.declarations import definitions_of
from stele.rules.declaration import Declaration
from stele.rules.initial_values import with_not_nulls
from stele.rules.labels import columns_by_label
from stele.rules.references import with_keys
from stele.rules.sql import ForeignKey

FIRST_TABLE = "events"


def define_first(target: BlockingLedger) -> None:
    """Create the write-once table `events` in the first ledger of a rotating series, if it is missing."""
    if FIRST_TABLE not in {table.name for table in _active_tables(target)}:
        target.create_table(FIRST_TABLE, write_once=True)


def copy_definitions(
    source: BlockingLedger,
    target: BlockingLedger,
    keep_days: int | None,
    observer: Observer,
    reset_days: int | None = None,
) -> None:
    """Copy tables, indexes and rules. Raises Conflict for a table that cannot be copied exactly."""
    tables = _active_tables(source)
    if not tables:
        define_first(target)
    present = {table.name for table in _active_tables(target)}
    # References may form a cycle, so they are added once all tables exist.
    for table in [each for each in tables if each.name not in present]:
        declaration = table.declaration or Declaration()
        # A table that exists with another declaration is compared below.
        with suppress(ConditionFailed):
            target.create_table(
                table.name,
                definitions_of(replace(declaration, references=())),
                closed=declaration.closed,
                write_once=table.write_once_seq is not None,
                like=_ledger_to_copy(source, table),
            )
    for table in tables:
        copy = target.table(table.name)
        wanted = with_keys(table)
        if (
            wanted
            and _rules(table) != _rules(copy)
            and (wanted.references or table.definitions == copy.definitions)
        ):
            copy = target.declare_table(
                table.name, definitions_of(wanted), like=_ledger_to_copy(source, table)
            )
        _compare(table, copy, source.name, target)
        for index in table.indexes:
            if index.state != "failed":
                target.create_index(
                    table.name,
                    index.name,
                    index.fields,
                    unique=index.unique,
                    provable=index.provable,
                    sum=index.sum,
                )
    wait_for_indexes(target, observer, only_unique=False)
    # Rules come last, because they keep a ledger whose preparation has failed from being deleted.
    for table in tables:
        _copy_retention(source, target, table.name, keep_days, reset_days)
        _copy_approval_rules(source, target, table.name)


def copy_grants(client: BlockingClient, source: str, target: str, observer: Observer) -> None:
    """Copy ledger and table grants from `source` to `target`, and warn of grants that only `target` has."""
    grants = client.grants()
    copied = {(grant.principal, grant.role, grant.table) for grant in grants if grant.ledger == source}
    for grant in grants:
        if grant.ledger == source:
            client.add_grant(
                grant.principal, grant.role, ledger=target, table=grant.table and as_stored(grant.table)
            )
        elif grant.ledger == target and (grant.principal, grant.role, grant.table) not in copied:
            # An interrupted run may have copied it before it was revoked.
            observer.warn(f"warning: {grant.principal} is {grant.role} on {target}, but not on {source}")
    # A removal from the series may have ended before the copy was made.
    left = {(grant.principal, grant.role, grant.table) for grant in client.grants() if grant.ledger == source}
    for principal, role, table in copied - left:
        with suppress(NotFound):
            client.remove_grant(principal, role, ledger=target, table=table and as_stored(table))


def _active_tables(ledger: BlockingLedger) -> list[TableInfo]:
    return [table for table in ledger.tables() if table.state == "active"]


def _ledger_to_copy(source: BlockingLedger, table: TableInfo) -> str | None:
    """Return the ledger whose table the server must copy, or None if its definitions are enough.

    This is the `like` option of table creation. Only what a definition cannot express needs it.
    """
    declaration = table.declaration or Declaration()
    is_stated = all(each.with_note("mirrors") == each.released_form for each in declaration.fields)
    return None if is_stated and table.sql is None else source.name


def _rules(table: TableInfo) -> tuple[Declaration, tuple[ForeignKey, ...]]:
    return table.declaration or Declaration(), () if table.sql is None else table.sql.foreign_keys


def _shown(table: TableInfo) -> object:
    """A table's rules and names, as PostgreSQL's dialect knows them."""
    declaration, keys = _rules(table)
    return (
        table.label,
        [*columns_by_label(declaration, table.sql)],
        with_not_nulls(declaration, table.sql),
        keys,
    )


def _compare(table: TableInfo, copy: TableInfo, source: str, target: BlockingLedger) -> None:
    is_writable = table.write_once_seq is None
    if _shown(table) != _shown(copy) or is_writable != (copy.write_once_seq is None):
        # An adopted ledger has documents, and the name of a dropped write-once table cannot be used again.
        if copy.write_once_seq is None and not tally_from(target, 0, until_write=True).writes:
            remedy = f"drop it in {target.name}"
        else:
            remedy = "compare them with `stele schema show`, make them equal, as with ALTER TABLE"
        raise Conflict(
            f"table {table.name!r} of {target.name} differs from that of {source}, which stays open: "
            f"{remedy}, and repeat the command"
        )


def _copy_retention(
    source: BlockingLedger, target: BlockingLedger, table: str, keep_days: int | None, reset_days: int | None
) -> None:
    """Copy a table's retention rule to the next ledger of a series, never shortening `target`'s rule.

    A retention of exactly `reset_days` is not copied; this implements --reset-retention. `keep_days`, the
    minimum for all tables of the series, needs no copying, because `Plan` applies it separately.
    """
    rules, present = source.retention(table, verify=False), target.retention(table, verify=False)
    inherited_days = keep_days if reset_days and rules.keep_days == reset_days else rules.keep_days
    days = max(inherited_days or 0, present.keep_days or 0)
    if rules.erase_after_days is None and present.erase_after_days is None and days <= (keep_days or 0):
        return
    if (days, rules.erase_after_days) != (present.keep_days or 0, present.erase_after_days):
        target.set_retention(present.table_id, keep_days=days, erase_after_days=rules.erase_after_days)


def _copy_approval_rules(source: BlockingLedger, target: BlockingLedger, table: str) -> None:
    rules = source.approval_rules(table, verify=False).rules
    if rules and not (present := target.approval_rules(table, verify=False)).rules:
        with suppress(ConditionFailed):  # Another run has set them.
            target.set_approval_rules(present.table_id, rules, since=None)
    if target.approval_rules(table, verify=False).rules != rules:
        raise Conflict(
            f"table {table!r} of {target.name} has other approval rules than that of {source.name}, which "
            "stays open: make them equal, and repeat the command"
        )
