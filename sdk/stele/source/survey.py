"""Derive a source's new settings from the saved settings and the catalogue, without I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from stele.source import publication
from stele.source.catalogue import Catalogue
from stele.source.checks import comment, identity_advice, reading_advice
from stele.source.identities import identified, with_exclusions
from stele.source.publication import Change
from stele.source.reasons import Reason, Shape, between, merged, of_keys, whole, withholding
from stele.source.sensitive import column_questions, key_question, needs_acceptance, unaccepted_columns
from stele.source.state import Followed, Settings
from stele.source.tables import Table

_FORMER_KEYS_MAX = 16
_HELD = (
    "Its keys have changed, so rows that the ledger has erased could be recorded again. Delete or anonymize "
    "them in PostgreSQL, then run `stele source reconcile`."
)


class CatalogueState(NamedTuple):
    """The result of `survey`: the updated settings, and the work that remains.

    `tables` has the published or publishable tables by ledger table name. `changes` are the publication
    changes that the role may make. `troubles` maps the quoted name of each table that is not followed or
    cannot be reconciled to SQL advice. `excluded` names the tables that the user has excluded. `questions`
    has the user's choices about keys and columns that look like secrets, by ledger table name.
    """

    settings: Settings
    tables: dict[str, Table]
    changes: list[Change]
    troubles: dict[str, str]
    excluded: list[str]
    questions: dict[str, list[str]]


def survey(catalogue: Catalogue, settings: Settings, refusals: Mapping[str, str] = {}) -> CatalogueState:
    """Compute a source's new per-table settings from PostgreSQL's catalogue.

    New and changed tables are marked as needing a copy or resynchronization. `refusals` says why some tables
    cannot be created in the ledger.
    """
    entries, tables, wanted, questions = {}, {}, {}, {}
    of_all = publication.reason_of(catalogue, settings)
    for name, entry in identified(catalogue, settings).items():
        before = settings.tables.get(name, entry)
        entry = replace(entry, refusal=refusals.get(name, entry.refusal))
        if not entry.oid:
            if entry.is_recorded or entry.is_removed or entry.excluded or not settings.schemas:
                entries[name] = _ended(before, entry)
            continue
        table, published_by = catalogue.table(entry), settings.publication_of(entry)
        if before.is_recorded and not settings.lists_accepted:
            recorded = before.shape.columns if before.shape else table.fields
            accepted = [each for each in unaccepted_columns(entry, table) if each in recorded]
            entry = replace(entry, accepted_columns=(*entry.accepted_columns, *accepted))
        advice = _unfitness(catalogue, entry, table)
        if not (advice or entry.is_removed):
            entry = _without_secrets(catalogue, entry, table)
            table, questions[name] = catalogue.table(entry), column_questions(entry)
            if needs_acceptance(settings, entry, table):
                advice, questions[name] = [comment(key_question(table))], [key_question(table)]
        shape, membership = catalogue.shape(table), publication.membership(catalogue, published_by, entry.oid)
        if not (advice or entry.is_removed):
            advice = reading_advice(catalogue, table)
            if not membership:
                advice += publication.adding_advice(catalogue, settings, published_by, entry.oid)
            if membership or not advice:
                tables[name], wanted[entry.oid] = table, published_by
        if name in tables and membership:
            entry = _streamed(before, replace(entry, membership=membership), table, shape, of_all)
            advice = advice if entry.reason else []  # The stream needs no right to read.
            advice += [comment(_HELD)] if entry.reason and entry.reason.hold == "held" else []
        else:
            if name not in tables:
                advice += publication.dropping_advice(catalogue, entry.oid)
            shape = shape.without_versions()
            reason = entry.reason if name in tables else None
            entry = replace(entry, is_published=False, membership="", reason=reason, shape=shape)
        entries[name] = replace(entry, trouble="\n".join(advice), is_pending=entry.reason is not None)
    states = publication.states(catalogue, settings)
    oid = states[settings.slot].oid if settings.slot in states else 0
    settings = replace(
        settings, tables=entries, publications=states, publication_oid=oid, lists_accepted=True
    )
    troubles = {each.sql_name: each.trouble for each in entries.values() if each.trouble}
    troubles |= _left_out(catalogue, settings)
    changes = publication.changes(catalogue, settings, wanted)
    questions = {name: each for name, each in questions.items() if each}
    return CatalogueState(settings, tables, changes, troubles, _excluded(catalogue, settings), questions)


def _without_secrets(catalogue: Catalogue, entry: Followed, table: Table) -> Followed:
    """Exclude the columns that look like secrets, until the user decides about them."""
    new, present = (
        unaccepted_columns(entry, table),
        {each.name for each in catalogue.tables[entry.oid].attributes},
    )
    undecided = tuple(each for each in (*entry.undecided_columns, *new) if each in present)
    return with_exclusions(catalogue, replace(entry, undecided_columns=undecided), new)


def _unfitness(catalogue: Catalogue, entry: Followed, table: Table) -> list[str]:
    if entry.is_removed:
        return []
    return [comment(entry.refusal)] if entry.refusal else identity_advice(catalogue, table)


def _ended(before: Followed, entry: Followed) -> Followed:
    """Return a mirrored table's settings, updated because its PostgreSQL table is gone.

    The next synchronization deletes or keeps the table's documents.
    """
    entry = replace(entry, is_removed=entry.is_removed or entry.is_kept)
    reason = entry.reason
    if before.oid:
        reason = whole("schema", "the table was dropped, attached to another, or took another's name")
    if entry.is_removed or not entry.is_recorded:
        reason = None
    shape = entry.shape if entry.excluded else None
    return replace(entry, is_published=False, membership="", trouble="", reason=reason, shape=shape)


def _streamed(
    before: Followed, entry: Followed, table: Table, shape: Shape, of_all: Reason | None
) -> Followed:
    reason: Reason | None
    if not entry.is_recorded:
        reason = whole("copy", "the table is new")
    elif before.oid != entry.oid:
        reason = whole("resumed", "the table was replaced")
    elif not before.is_published or before.membership not in ("", entry.membership) or before.shape is None:
        reason = whole("resumed", "the table was not followed for a while")
    else:
        names = {*entry.columns} - {*entry.excluded}
        reason = merged(between(before.shape, shape), withholding(before.shape, shape, names))
    if entry.is_recorded and before.shape is not None and before.shape.key_types != shape.key_types:
        reason = merged(reason, of_keys("the key was changed"))
    # A renamed column leaves the keys as they are.
    if entry.key != table.key and reason and reason.explains_all:
        entry = replace(entry, recorded_key=entry.recorded_key or entry.key)
    former_keys = [
        each for each in dict.fromkeys((*entry.former_keys, entry.key)) if each not in ((), table.key)
    ]
    return replace(
        entry,
        key=table.key,
        former_keys=tuple(former_keys[-_FORMER_KEYS_MAX:]),
        shape=shape,
        reason=merged(entry.reason, reason, of_all),
        is_published=True,
        is_recorded=True,
    )


def _excluded(catalogue: Catalogue, settings: Settings) -> list[str]:
    is_removed = {each.oid: each.is_removed for each in settings.tables.values()}
    return [
        each.sql_name
        for each in catalogue.tables.values()
        if not each.is_partition
        and is_removed.get(each.oid, each.sql_name.startswith(settings.excluded_prefixes))
    ]


def _left_out(catalogue: Catalogue, settings: Settings) -> Iterator[tuple[str, str]]:
    """Yield the name and advice for each unfollowed table whose rows a user would expect in the ledger."""
    entries = settings.tables.values()
    covered = {each.oid for each in entries}
    covered |= {partition.oid for each in entries for partition in catalogue.partitions(each.oid)}
    remedy = "Name it with --table, or with --exclude-table."
    for entry in (each for each in entries if each.is_kept or not each.is_removed):
        related = [(each, "inherits from") for each in catalogue.descendants(entry.oid)]
        related += [(catalogue.tables[each], "was") for each in entry.former_oids if each in catalogue.tables]
        for table, relation in related:
            if table.oid not in covered and not table.sql_name.startswith(settings.excluded_prefixes):
                advice = "It is a partition now: follow its root." if table.is_partition else remedy
                yield table.sql_name, comment(f"This table {relation} {entry.sql_name}. {advice}")
    for table in catalogue.tables.values():
        is_top = table.is_partition and not table.parents.keys() & catalogue.tables.keys()
        if is_top and table.schema in settings.schemas:
            yield (
                table.sql_name,
                comment("This is a partition of a table in another schema: follow its root."),
            )
