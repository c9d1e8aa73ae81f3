"""Descriptions of changes of tables, keys and access."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from stele.format.canonical import parse_object
from stele.format.hold import Hold
from stele.format.names import OWN_LEDGERS, table_name
from stele.format.signed_write import ApprovalRule
from stele.journal.spilled_store import spilled_store
from stele.query.syntax.declarations import definitions_of
from stele.rules.changes import check_concealed
from stele.rules.declaration import Declaration
from stele.rules.holds import replaced_id
from stele.rules.references import with_keys
from stele.rules.sql import NO_SQL
from stele.rules.system import CONTEXTS_TABLE
from stele.rules.table import Retention, Table, TableEntry
from stele.verify import shape
from stele.verify.catalogue import parse_table
from stele.verify.errors import VerificationError
from stele.verify.history import CATALOGUE
from stele.verify.key_history import KeyHistory, KeyStatement
from stele.verify.store import Map

_NAMED_BLOCKS_MAX = 20


class Change(NamedTuple):
    """What a revision changes, the reason if one was given, and the keys that have signed the change."""

    what: str
    reason: str = ""
    signers: tuple[str, ...] = ()


class _Token(msgspec.Struct, frozen=True):
    principal: str
    expires_at: str
    revoked: bool = False


class _Recovery(msgspec.Struct, frozen=True):
    """A document in the table `recoveries` of `$system`."""

    node: str
    lost: tuple[str, ...]
    reason: str


_decode_token = msgspec.json.Decoder(_Token).decode
_decode_recovery = msgspec.json.Decoder(_Recovery).decode


class Changes:
    """Describes the changes to tables, keys and access in one journal, in block order.

    Pass only verified blocks: this class does not check the signatures on rule changes and hold releases.
    """

    def __init__(self, ledger: str) -> None:
        self._is_own = ledger in OWN_LEDGERS
        """Whether it is one of the cluster's own ledgers, which have its keys, tokens and grants."""
        self._tables: dict[str, Table] = {}
        self._ids: list[str] = []
        self._opened: dict[int, Hold] = {}
        self._copies: dict[int, int] = {}
        """Maps the id of a legal hold with public terms to the id of its replacement with hidden terms."""
        self.erased = Map(spilled_store().scratch, None, tuple[str, str], bool)
        """Table id and key of the documents that the report counts as erased."""
        self.system_tables: dict[str, str] = {}
        """By id, the names of the tables that only the cluster writes."""
        self._keys = KeyHistory()
        self._newest_statement = ""
        self.key_names: set[str] = set()
        """The names of all signing keys that the journal's valid key records have listed so far."""

    @property
    def dropped_tables(self) -> list[str]:
        """The ids of the tables that are in the dropped state as of the last processed revision."""
        return sorted(filter(self._is_dropped, self._ids))

    @property
    def write_once_tables(self) -> dict[str, int]:
        """By id, the block since which each table is write-once."""
        return {each.id: seq for each in self._tables.values() if (seq := each.entry.write_once_seq)}

    def table(self, name: str) -> Table:
        """The latest definition seen for the table called `name`."""
        return self._tables[name]

    def _is_dropped(self, table_id: str) -> bool:
        table = self._tables.get(table_name(table_id))
        return table is not None and (table.id, table.entry.state) != (table_id, "active")

    def named(self, table_id: str) -> str:
        """A table's label in the report, such as "dropped table cars@1". Ids are unique, unlike names."""
        if table_id in self.system_tables:
            return f"system table {table_id}"
        return f"{'dropped ' if self._is_dropped(table_id) else ''}table {table_id}"

    def describe(
        self, revision: shape.Revision, seq: int, info: shape.Information | None = None
    ) -> list[Change]:
        """The changes that a revision of block `seq` makes to tables, keys or access.

        `info` is the block's metadata, with the reason and scope of a legal hold that the catalogue hides.
        Raises msgspec.DecodeError for a malformed document of the cluster's own ledgers.
        """
        leaf, data = revision.leaf, revision.data
        if leaf.table == CATALOGUE and isinstance(data, msgspec.Raw):
            table = parse_table(leaf.key, parse_object(bytes(data))[1], seq, leaf.prev_seq)
            changes = self.describe_table(table, seq, info)
            return [] if self._is_own and leaf.version == 0 else changes
        document = data if isinstance(data, msgspec.Raw) else None
        what = self._of_own(seq, leaf, document) if self._is_own else None
        return [] if what is None else [Change(what)]

    def describe_table(self, table: Table, seq: int, info: shape.Information | None) -> list[Change]:
        """Describe how the catalogue entry in block `seq` changes a table."""
        if table.entry.system:
            self.system_tables[table.id] = table.entry.name
        changes = self._of_table(self._with_terms(table, seq, info))
        # The cluster creates its own tables once. Any later change of them is worth a line.
        return [] if table.entry.system and table.entry.is_creation else changes

    def _with_terms(self, table: Table, seq: int, info: shape.Information | None) -> Table:
        """Copy a table, with the real terms in place of each concealed hold's placeholder."""
        if placed := check_concealed(table.entry, seq, b"" if info is None else shape.canonical(info)):
            self._opened[seq] = placed
            if plain := replaced_id(table.entry.holds[-1]):
                self._copies[plain] = seq
        holds = tuple([self._opened.get(each.id, each) for each in table.entry.holds])
        return Table(table.id, replace(table.entry, holds=holds))

    def _of_own(self, seq: int, leaf: shape.Leaf, data: msgspec.Raw | None) -> str | None:
        match table_name(leaf.table):
            case "keys" if data is not None:
                self._newest_statement = self._of_statement(seq, leaf, bytes(data))
                return self._newest_statement
            case "tokens" if data is not None:
                token = _decode_token(data)
                state = f"{'changed' if leaf.version else 'created'}, valid until {token.expires_at[:10]}"
                return f"token {leaf.key} of {token.principal} {'revoked' if token.revoked else state}"
            case "tokens":
                verb = "deleted" if leaf.op == "delete" else "changed" if leaf.version else "created"
                return f"token {leaf.key} {verb}"
            case "grants" if ":" in leaf.key:
                principal, role, *scope = leaf.key.split(":")
                where = "the cluster" if not scope else f"ledger {scope[0]}"
                where += f", table {scope[1]}" if len(scope) > 1 else ""
                verb = "granted to" if leaf.op == "put" else "taken from"
                return f"role {role} on {where} {verb} {principal}"
            case "settings" if (leaf.key, leaf.op, leaf.version) == ("access_control", "put", 0):
                return "access control turned on"
            case "settings" | "grants":
                return f"{leaf.key!r} in table {leaf.table} {'written' if leaf.op == 'put' else 'deleted'}"
        return None

    def _of_statement(self, seq: int, leaf: shape.Leaf, document: bytes) -> str:
        """Describe a change of signing keys, after checking the signatures on the change.

        The check is needed here because verifying the export does not include it.
        """
        try:
            statement = self._keys.replay(seq, leaf.table, leaf.op, document)
        except VerificationError:
            statement = None
        if statement is None:
            return "an invalid statement about keys, without effect"
        self.key_names.update(key.name for key in statement.keys)
        return _of_keys(statement)

    def _of_table(self, table: Table) -> list[Change]:
        """Remember a table's new definition, and list its differences from the previous definition."""
        now = table.entry
        known = self._tables.get(now.name)
        self._tables[now.name] = table
        changes = []
        if known is None or known.id != table.id:
            self._ids.append(table.id)
            changes.append(Change(f"table {table.id}: created"))
            before = TableEntry(now.name, "active", holds=() if known is None else known.entry.holds)
        else:
            before = known.entry
        if now.state != before.state:
            changes.append(Change(f"table {table.id}: {'dropped' if now.state == 'dropped' else 'restored'}"))
        named = self.named(table.id)
        if now.retention != before.retention:
            changes.append(Change(f"{named}: {describe_retention(now.retention or Retention(0))}"))
        if now.approvals != before.approvals:
            signed = None if now.approvals is None else now.approvals.signed
            signers = () if signed is None else tuple([each.key for each in signed.signatures])
            changes.append(Change(f"{named}: {describe_rules(before.rules, now.rules)}", "", signers))
        if with_keys(now) != with_keys(before):
            changes.append(Change(f"{named}: {_of_declaration(with_keys(now))}"))
        changes += [Change(f"{named}: {each}") for each in _of_sql(before, now)]
        if now.write_once_seq != before.write_once_seq:
            changes.append(Change(f"{named}: write-once from this block on"))
        changes += self._of_holds(before, table)
        for verb, these, others in (
            ("dropped", before.live_indexes, now.indexes),
            ("created", now.indexes, before.live_indexes),
        ):
            changes += [
                Change(f"{named}: {'provable ' if each.provable else ''}index {each.name} {verb}")
                for each in these
                if each not in others
            ]
        return changes or [Change(f"{named}: written again without a change")]

    def _of_holds(self, before: TableEntry, table: Table) -> Iterator[Change]:
        now = table.entry
        for hold in now.holds:
            if hold not in before.holds:
                named = self.named(hold.table_id or table.id)
                yield Change(f"{named}: hold {hold.id} placed on {describe_hold(hold)}", hold.reason)
        for hold in before.holds:
            if hold not in now.holds:
                signers = tuple(dict.fromkeys(each.key for each in now.released_by))
                what = f"{self.named(hold.table_id or table.id)}: hold {hold.id} on {_covered(hold)} released"
                if hold.id in self._copies:
                    what += f"; the concealed hold {self._copies[hold.id]} continues it"
                elif hold.release_quorum and not signers:
                    what += "; the signatures were not recorded"
                yield Change(what, hold.reason, signers)

    def describe_recovery(self, block: shape.Block) -> Change | None:
        """The recovery (`steled recover`) that a block of `$system` records; None for any other block.

        Call it after `describe` for the block's revisions. Raises msgspec.DecodeError.
        """
        documents = {table_name(each.leaf.table): each for each in block.revisions}
        recorded, key = documents.get("recoveries"), documents.get("keys")
        if recorded is None:
            return None
        what, reason = f"recovery {recorded.leaf.key}, whose contents are not shown", ""
        if isinstance(recorded.data, msgspec.Raw):
            found = _decode_recovery(recorded.data)
            what = (
                f"node {found.node} became the only member; lost members: {', '.join(found.lost) or 'none'}"
            )
            reason = found.reason
        if key is not None and isinstance(key.data, msgspec.Raw):
            what += f"; {self._newest_statement}, without a signature of the former key"
        return Change(what, reason)


def named_blocks(blocks: Sequence[int]) -> str:
    """Format block numbers as "blocks 3, 7". A long list is cut off with "and N more"."""
    named = blocks[:_NAMED_BLOCKS_MAX]
    more = f" and {len(blocks) - len(named)} more" if len(blocks) > len(named) else ""
    return f"{'block' if len(blocks) == 1 else 'blocks'} {', '.join(map(str, named))}{more}"


def listed(keys: Iterable[str]) -> str:
    """List verifier keys in full, because anybody can make a key with the same name and 32-bit id."""
    return ", ".join(keys)


def describe_erasure(erased: shape.Erasure, named_table: str, system_table: str | None) -> str:
    """What an erasure removes."""
    if system_table == CONTEXTS_TABLE:
        return f"the context of transaction {erased.key}"
    versions = ", ".join(str(a) if a == b else f"{a} to {b}" for a, b in erased.versions)
    word = "version" if versions.isdecimal() else "versions"
    return f"{word} {versions} of {erased.key!r} in {named_table}"


def describe_rules(before: Sequence[ApprovalRule], now: Sequence[ApprovalRule]) -> str:
    """Describe the changed approval rules. Equal rules for several operations are described together."""
    operations: dict[str, list[str]] = {}
    for each in now:
        if each not in before:
            demanded = f"{each.required} of {listed(each.approvers)}"
            operations.setdefault(demanded, []).append(each.operation)
    kept = {each.operation for each in now}
    removed: list[str] = [each.operation for each in before if each.operation not in kept]
    if removed:
        operations["no approvals any more"] = removed
    if not operations:
        return "approval rules set again without a change"
    return "; ".join(
        f"{' and '.join(names)} {'needs' if len(names) == 1 else 'need'} {demanded}"
        for demanded, names in operations.items()
    )


def _of_declaration(declaration: Declaration | None) -> str:
    if declaration is None:
        return "no longer declared"
    return f"declared{' and closed' * declaration.closed}: {', '.join(definitions_of(declaration))}"


def _of_sql(before: TableEntry, now: TableEntry) -> Iterator[str]:
    """The changed properties of PostgreSQL's dialect, such as defaults and labels, in their stored form."""
    old, new = _properties(before), _properties(now)
    yield from (f"no longer has {each}" for each in old if each not in new)
    yield from (f"has {each}" for each in new if each not in old)


def _properties(entry: TableEntry) -> list[str]:
    fields = (entry.declaration or Declaration()).fields
    defaults = [
        f"the default {default} for {each.name}" for each in fields if (default := each.notes.expression)
    ]
    return defaults + [
        f"sql.{name} {msgspec.json.encode(each).decode()}"
        for name, value in msgspec.to_builtins(entry.sql or NO_SQL).items()
        for each in (value if isinstance(value, tuple) else [value])
    ]


def describe_retention(rules: Retention) -> str:
    """How long contents are kept, and when they expire."""
    after = rules.erase_after_days
    erased = "not erased by age" if after is None else f"erased after {after} days without a change"
    return f"contents are kept {rules.keep_days} days, and {erased}"


def _covered(hold: Hold) -> str:
    what = "the whole table"
    if hold.key is not None:
        what = f"document {hold.key!r}"
    if hold.prefix is not None:
        what = f"keys that begin with {hold.prefix!r}"
    return what


def describe_hold(hold: Hold) -> str:
    """What a hold covers, and who must sign its release."""
    what = _covered(hold)
    if hold.release_quorum:
        what += f"; {hold.release_quorum} of {listed(hold.release_keys)} must sign its release"
    return what


def _of_keys(statement: KeyStatement) -> str:
    """Describe a signed statement about the keys of the log or of a replica."""
    if statement.node_id is None:
        return f"key of the log {statement.action} to {listed(map(str, statement.keys))}"
    if statement.action == "retire":
        return f"keys of replica {statement.node_id} retired"
    return f"key of replica {statement.node_id} set to {listed(map(str, statement.keys))}"
