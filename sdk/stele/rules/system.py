"""System tables: their names, and when attached files and transaction metadata in them may be erased.

Nodes create these tables on first use, and clients cannot write to them. They hold ordinary documents, so
every verifier can check them. A user's table from an earlier release may have a system table's name.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import cache
from hashlib import sha256
from typing import Final, Literal, NamedTuple, Protocol

from stele.format.attachment import FileKeys, owner_part
from stele.format.names import split_table_id, table_name
from stele.rules.erasure import Protection
from stele.rules.errors import RuleBroken
from stele.rules.holds import is_concealed
from stele.rules.table import Table

CONTEXTS_TABLE: Final = "_stele_contexts"
"""The table for each transaction's application metadata: written in the same block, keyed by its hex id."""

ATTACHMENTS_TABLE: Final = "_stele_attachments"
"""The chunks and manifests of files."""

SYSTEM_TABLES: Final = frozenset((CONTEXTS_TABLE, ATTACHMENTS_TABLE))
"""The system tables with reserved names."""

ROOTS_TABLE: Final = "_index_roots"
"""The roots of provable indexes. If a user's table has this name, a number follows: `_index_roots_2`."""

COUNTERS_TABLE: Final = "_stele_counters"
"""The table for counters of serial and identity columns. If the name is taken, it gets a suffix like `_2`."""

_COLUMN_HASH_LENGTH = 32

SystemKind = Literal["contexts", "attachments", "roots", "counters"]
_KINDS: dict[str, SystemKind] = {CONTEXTS_TABLE: "contexts", ATTACHMENTS_TABLE: "attachments"}


def is_roots_name(name: str) -> bool:
    """Whether `name` is `_index_roots`, `_index_roots_2` and so on: the table for index root hashes."""
    return re.fullmatch(f"{ROOTS_TABLE}(_[1-9][0-9]*)?", name) is not None


def is_counters_name(name: str) -> bool:
    """Whether `name` is a name for the system table that holds the counters of identity columns."""
    return re.fullmatch(f"{COUNTERS_TABLE}(_[1-9][0-9]*)?", name) is not None


def counter_key(table_id: str, column: str) -> str:
    """The key of a column's counter. The name is hashed, because keys do not allow all characters."""
    return f"{table_id}:{sha256(column.encode()).hexdigest()[:_COLUMN_HASH_LENGTH]}"


def restart_key(counter: str) -> str:
    """The key of the document that each restart of a counter writes."""
    return f"{counter}:restart"


def system_kind(table: str, is_marked: bool) -> SystemKind | None:
    """What a system table holds; None for a user's table.

    `table` is a name or an id. `is_marked` is the `system` flag of the table's catalogue entry.
    """
    if not is_marked:
        return None
    name = table_name(table)
    return "roots" if is_roots_name(name) else "counters" if is_counters_name(name) else _KINDS.get(name)


def kind_of_id(table_id: str, newest: Table | None) -> SystemKind | None:
    """What the system table `table_id` holds, such as "contexts"; None for a user's table.

    `newest` is the latest table of the same name. A system table is never replaced, so it must be `newest`.
    """
    return system_kind(table_id, newest is not None and newest.entry.system and newest.id == table_id)


def check_not_reserved(name: str) -> None:
    """Raise RuleBroken if a new table of a user must not have this name. Queries ignore its case."""
    if name.lower() in SYSTEM_TABLES:
        raise RuleBroken(
            "rule-refused", f"the name {name!r} is reserved for a system table", "choose another"
        )


class Owner(NamedTuple):
    """A revision in a user's table, to which transaction metadata or a file in the same block belongs."""

    table_id: str
    key: str
    version: int
    seq: int
    leaf_index: int
    at_us: int


class Facts(Protocol):
    """The journal state needed to decide whether an attachment or transaction metadata may be erased.

    All lookups see the state just before the erasure.
    """

    def owners(self, table_id: str, key: str) -> Iterable[Owner] | None:
        """The revisions that this transaction metadata or file manifest belongs to; None if never written."""

    def is_live(self, table_id: str, key: str) -> bool:
        """Whether the record of an attachment's upload, stored under `key`, exists and is not erased."""

    def is_erased(self, owner: Owner) -> bool: ...

    @property
    def protection(self) -> Callable[[str], Protection]:
        """A function from a table id to its erasure rules, with concealed legal holds in clear text."""

    def newest(self, table_id: str) -> Table | None:
        """The newest table with the same name as table `table_id`."""


def check_file_ended(table_id: str, key: str, facts: Facts) -> None:
    """Refuse to erase part of a file while its upload runs or its revision is unerased (RuleBroken)."""
    file = FileKeys.of(key) if kind_of_id(table_id, facts.newest(table_id)) == "attachments" else None
    if file is None:
        return
    owners = facts.owners(table_id, file.manifest)
    # A commit requires the record, so it cannot follow the erasure of a chunk.
    if owners is None and key != file.record and facts.is_live(table_id, file.record):
        fact = "the chunk belongs to an unfinished upload"
        raise RuleBroken("retained", fact, f"erase {file.record!r} instead")
    for each in owners or ():
        is_named = file.owner == owner_part(int(split_table_id(each.table_id)[1]), each.key)
        if is_named and not facts.is_erased(each):
            owner = f"version {each.version} of document {each.key!r} in table {each.table_id!r}"
            advice = "erase that version, and the file is erased with it"
            raise RuleBroken("retained", f"the file belongs to {owner}", advice)


def check_context_free(table_id: str, key: str, facts: Facts, at_us: int, *, may_be_older: bool) -> int:
    """Refuse to erase a transaction's metadata (context) while a hold or retention protects its revisions.

    Raises RuleBroken, or returns the time in microseconds at which the last retention ended, 0 if none.

    `may_be_older`: the erasure may be from version 0.2.0, which lacked this rule. Only holds with hidden
    terms are then enforced: 0.2.0 cannot have such holds, so a later version must have made the erasure.
    """
    if kind_of_id(table_id, facts.newest(table_id)) != "contexts":
        return 0

    @cache
    def protection(owning_id: str) -> Protection:
        found, newest = facts.protection(owning_id), facts.newest(owning_id)
        if not may_be_older or newest is None:
            return found
        concealed = {each.id for each in newest.entry.holds if is_concealed(each)}
        return Protection(owning_id, holds=tuple([each for each in found.holds if each.id in concealed]))

    until_us = 0
    for each in facts.owners(table_id, key) or ():
        kept = protection(each.table_id)
        if not (kept.holds or kept.retention) or facts.is_erased(each):
            continue
        try:
            until_us = max(until_us, kept.check_not_kept(each.key, each.at_us, at_us))
        except RuleBroken as error:
            # The eraser may have no role on the owner's table, so this names neither its key nor a reason.
            rule = "hold" if error.code == "held" else "retention"
            fact = f"context {key!r} belongs to a revision in block {each.seq} that a {rule} keeps"
            raise RuleBroken(error.code, fact, f"erase it after the {rule} has ended") from None
    return until_us
