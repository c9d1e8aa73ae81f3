"""Checks the documents of a table against a new declaration, while the table is written to."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence, Set
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from node import limits
from stele.format.names import table_name
from stele.query.postgres.schema_steps import ABSENT
from stele.rules.conditions import terms_of
from stele.rules.declaration import Check, Declaration, Reference, folded, quoted
from stele.rules.documents import rules_of
from stele.rules.errors import ConstraintViolated
from stele.rules.index_layout import Document, key_in, keys_in, layout_of
from stele.rules.initial_values import filled, initials_among, with_not_nulls
from stele.rules.keys import check_key
from stele.rules.references import split_keys, with_keys
from stele.rules.sql import NO_SQL
from stele.rules.table import IndexDefinition, TableEntry
from stele.rules.unique_parents import UniqueParents
from storage.index.reading import IndexRange
from storage.journal.blocks import Journal, decode_leaf
from storage.keys import end_of
from storage.ledger_state import CATALOGUE_TABLE
from storage.limits import INDEX_VALUES_SIZE_BYTES_MAX
from storage.view import View

UNIQUE_VALUES_MAX = 2_000_000
"""The most unique-index values kept in memory to find duplicates under a new declaration: about 130 MB."""

_KEY_UNIT_SIZE_BYTES = 48
"""This many bytes of a document's key count as one extra value towards UNIQUE_VALUES_MAX."""
_HOLDER_BUCKETS = 1 << 15
_TARGETS_KEPT_MAX = 50_000
_PAGE_DOCUMENTS = 500
_BLOCKS_AT_ONCE = 100
_decode = msgspec.json.Decoder().decode


class InvalidDocument(Exception):
    """A document does not fit the declaration."""

    def __init__(self, key: str, cause: ConstraintViolated) -> None:
        super().__init__(cause.fact)
        self.key, self.cause = key, cause


class Duplicate(Exception):
    """Two documents would have equal values in a unique index."""

    def __init__(self, index: str, keys: Sequence[str]) -> None:
        super().__init__(index)
        self.index, self.keys = index, keys


class Oversized(Exception):
    """A document's values are too large for an index."""

    def __init__(self, index: str, key: str) -> None:
        super().__init__(index)
        self.index, self.key = index, key


class TooManyValues(Exception):
    """A unique index has more than UNIQUE_VALUES_MAX entries. The argument is its name."""


class _Holders:
    """Maps hashes of indexed values to document keys, in a third of the memory of a dict."""

    def __init__(self) -> None:
        self._buckets: defaultdict[int, bytearray] = defaultdict(bytearray)
        self.count = 0

    def find(self, values: bytes) -> list[str]:
        """The keys of the documents whose indexed values have the same hash."""
        bucket, mark = self._place(values)
        return (
            [each.partition(b"\n")[0].decode() for each in bucket.split(mark)[1:]] if mark in bucket else []
        )

    def add(self, values: bytes, key: str) -> list[str]:
        """Add a document's indexed values; return the keys of other documents with the same hash."""
        known = self.find(values)
        if key not in known:
            (bucket, mark), own = self._place(values), key.encode()
            bucket += mark + own
            self.count += 1 + len(own) // _KEY_UNIT_SIZE_BYTES
        return [each for each in known if each != key]

    def _place(self, values: bytes) -> tuple[bytearray, bytes]:
        rest, number = divmod(hash(values), _HOLDER_BUCKETS)
        return self._buckets[number], b"\n%x\t" % rest  # Keys have no control characters.


class Validation:
    """Checks a table's documents against a new declaration, in steps.

    It scans the table once, and then the blocks that were written meanwhile.
    """

    def __init__(
        self,
        view: View,
        before: Declaration | None,
        entry: TableEntry,
        dropped: View | None = None,
        index: IndexDefinition | None = None,
        added: Collection[str] = (),
    ) -> None:
        """Prepare to check a change of a table's declaration from `before` to that of `entry`.

        For a dropped table, `dropped` is the last view that has the table. Only its references are checked.
        With `index`, only the values of that index are checked. No document may have a value for the
        `added` columns yet.
        """
        self.table = entry.name
        self.subject: object = None
        """What is validated, for a request that resumes it; None if it cannot be resumed."""
        self._wanted = wanted = rules_in(entry)
        unproven = _unproven(before, wanted or Declaration())
        declared, sql = split_keys(unproven, entry.sql or NO_SQL)
        if dropped is not None:  # The table's own indexes return only with it.
            sql = replace(
                sql,
                foreign_keys=tuple(
                    [each for each in sql.foreign_keys if not each.unique or each.table != entry.name]
                ),
            )
        self._entry = replace(entry, declaration=declared, sql=sql.stored)
        self._by_value = {each.table for each in sql.foreign_keys if each.unique}
        self.written: Mapping[str, Mapping[str, bytes | None]] = {}
        """The buffered writes of the transaction, which no index has."""
        self.targets = {each.table for each in unproven.references}
        """The tables that the new declaration adds references to.

        Their documents can still be deleted during validation, which then has to start again.
        """
        self.restarts = 0
        self._dropped = dropped
        self._rules = rules_of(unproven)
        self._lower_names = {each.name.lower() for each in unproven.fields}
        self.index = index
        self._added = {folded(name): bool(initials_among(entry.sql, [name])) for name in added}
        """For each new column, whether even a null is a value, because it would hide the initial one."""
        self._was_closed = before is not None and before.closed
        self._reads_only_added = index is None and _reads_only(self._added.keys(), before, unproven)
        self._holders = _Holders()
        self._found_targets: set[tuple[str, str]] = set()
        self._after: str | None = ""
        self.seq = view.seq
        """The block as of which all documents obey the new declaration, once the table scan is done."""

    @property
    def is_unique(self) -> bool:
        return self.index is not None and self.index.unique

    @property
    def unique_values(self) -> int:
        return self._holders.count

    def is_done(self, view: View) -> bool:
        return self._after is None and self.seq >= view.seq

    def step(self, view: View, journal: Journal, table_id: str) -> None:
        """Validate the next batch of documents against the table's new declaration.

        `view` must be the ledger's current state. Raises InvalidDocument, Duplicate, Oversized or
        TooManyValues.
        """
        if self._after is not None:
            documents, after = (self._dropped or view).contents(
                self.table, "", self._after, _PAGE_DOCUMENTS, limits.QUERY_PAGE_SIZE_BYTES
            )
            self.check(view, documents)
            self._after = None if documents and self._are_alike(view) else after
            return
        marker, keys, seq = f'"table":"{table_id}"'.encode(), dict[str, None](), self.seq
        while seq < min(view.seq, self.seq + _BLOCKS_AT_ONCE) and len(keys) < limits.QUERY_PAGE_ROWS:
            seq += 1
            leaves = journal.block(seq).leaves
            keys |= {decode_leaf(each).key: None for each in leaves if marker in each}
            if self.targets and any(map(self._changes_target, leaves)):
                # A document that was checked may have lost its target.
                self._after, self.seq, self.restarts = "", view.seq, self.restarts + 1
                self._found_targets.clear()
                return
        self.check(view, [(key, payload) for key in keys if (payload := self._content(view, key))])
        self.seq = seq

    def _are_alike(self, view: View) -> bool:
        """Whether one document stands for all, because the new rules read only fields that none has."""
        if not self._reads_only_added:
            return False
        return not self._added or self._was_closed or view.lacks_fields(self.table, self._added.keys())

    def _changes_target(self, encoded: bytes) -> bool:
        leaf = decode_leaf(encoded)
        name = table_name(leaf.table)
        if name == CATALOGUE_TABLE:
            return leaf.key in self.targets
        return name in (self._by_value if leaf.op == "put" else self.targets)

    def _content(self, view: View, key: str) -> bytes:
        found = view.get(self.table, key)
        return b"" if found is None or found.erased_by is not None else found.payload

    def check(self, view: View, documents: Sequence[tuple[str, bytes]]) -> None:
        """Validate documents. Raises as `step`."""
        if self.index is not None:
            self._check_index(view, self.index, documents)
            return
        rules, exists = self._rules, partial(self._exists, view)
        parents = UniqueParents(self.written, partial(_holders, view))
        for key, payload in documents:
            try:
                self._check_absent(payload)
                rules.check(document := rules.stored(self._members(filled(self._entry.sql, payload))))
                check_key(rules.declaration, key, document)
                if rules.declaration.references and (
                    put := view.references.referring(self._entry, key, document, parents)
                ):
                    put.check(exists)
            except ConstraintViolated as error:
                raise InvalidDocument(key, error) from None

    def _check_absent(self, payload: bytes) -> None:
        for name, value in _decode(payload).items() if self._added else ():
            if (null_counts := self._added.get(folded(name))) is not None and (
                null_counts or value is not None
            ):
                raise ConstraintViolated(quoted(name), ABSENT, f"it has the field {quoted(name)}")

    def holders(self, values: bytes) -> list[str]:
        """The keys of the documents that may have these encoded values in the unique index."""
        return self._holders.find(values)

    def _members(self, payload: bytes) -> dict[str, Any]:
        """Decode the members of a document that can break a rule. Names match in any letter case."""
        members: dict[str, Any] = _decode(payload)
        if self._rules.declaration.closed:
            return members
        names = self._lower_names
        return {name: value for name, value in members.items() if name.lower() in names}

    def _exists(self, view: View, table: str, key: str) -> bool:
        if (table, key) in self._found_targets:
            return True
        source = self._dropped if self._dropped and table == self.table else view
        if (found := source.get(table, key)) is None or found.op != "put":
            return False
        if len(self._found_targets) < _TARGETS_KEPT_MAX:
            self._found_targets.add((table, key))
        return True

    def _check_index(
        self, view: View, index: IndexDefinition, documents: Sequence[tuple[str, bytes]]
    ) -> None:
        layout = layout_of(index.fields, self._wanted, self._entry.sql)
        entries = keys_in(layout, [payload for _, payload in documents])
        for (key, payload), entry in zip(documents, entries, strict=True):
            if len(entry) > INDEX_VALUES_SIZE_BYTES_MAX:
                raise Oversized(index.name, key)
            if not index.unique or None in layout.values_in(Document(payload)):
                continue
            for other in self._holders.add(entry, key):
                # The other document may have changed since.
                if (now := self._content(view, other)) and key_in(layout, now) == entry:
                    raise Duplicate(index.name, (other, key))
        if self._holders.count > UNIQUE_VALUES_MAX:
            raise TooManyValues(index.name)


def _holders(view: View, table: str, index: str, values: bytes) -> list[str]:
    return [each.key for each in view.index_range(table, index, IndexRange(values, end_of(values))).revisions]


def rules_in(entry: TableEntry) -> Declaration | None:
    """All rules that a table's documents obey once they have their initial values."""
    declared = with_keys(entry)
    return declared and with_not_nulls(declared, entry.sql)


def _reads_only(names: Set[str], before: Declaration | None, unproven: Declaration) -> bool:
    """Whether the `unproven` rules depend only on the fields with these folded names."""
    if before is None or unproven.closed or unproven.primary_key != before.primary_key:
        return False
    changed = _changed(before, unproven)
    return changed.union(*map(_names, unproven.checks), *map(_names, unproven.references)) <= names


def _unproven(before: Declaration | None, wanted: Declaration) -> Declaration:
    """The part of `wanted` that a document may break although it obeys `before`."""
    if before is None or wanted.primary_key != before.primary_key:
        return wanted
    changed = _changed(before, wanted)
    is_stricter = wanted.closed and not (before.closed and {*before.fields} <= {*wanted.fields})
    needed = {*map(folded, wanted.primary_key)}
    if is_stricter or needed & changed:
        return wanted
    conditions = {each.condition for each in before.checks}
    checks = [each for each in wanted.checks if each.condition not in conditions or _names(each) & changed]
    known = {replace(each, name="") for each in before.references}
    references = [
        each for each in wanted.references if replace(each, name="") not in known or _names(each) & changed
    ]
    needed = needed.union(changed, *map(_names, checks), *map(_names, references))
    needed |= {folded(name) for each in references for name in each.key}  # A table may reference itself.
    fields = tuple([each for each in wanted.fields if folded(each.name) in needed])
    return replace(wanted, fields=fields, closed=False, checks=tuple(checks), references=tuple(references))


def _changed(before: Declaration, wanted: Declaration) -> set[str]:
    """The top-level fields whose type or NOT NULL a document may break although it obeys `before`."""
    proven = {
        replace(each, default="", not_null=flag) for each in before.fields for flag in (False, each.not_null)
    }
    return {folded(each.name) for each in wanted.fields if replace(each, default="") not in proven}


def _names(rule: Check | Reference) -> set[str]:
    """The top-level fields that a rule reads."""
    paths = [each.path for each in terms_of(rule.condition)] if isinstance(rule, Check) else rule.fields
    return {folded(path[0]) for path in paths if path}
