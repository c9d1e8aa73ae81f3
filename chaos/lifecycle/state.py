"""What one copy of the ledger must contain: the API model's ledger, with transactions and files.

Each document, context and file contains a unique text, its mark, by which searches recognise it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from chaos.lifecycle.field_types import FieldTypes
from chaos.model.ledgers import Ledger, Revision, Table

Change = tuple[Table, str, Any]
"""A key with its new content; None deletes."""


class File(NamedTuple):
    table_id: str
    key: str
    name: str
    mark: str

    @property
    def content(self) -> bytes:
        return f"{self.name} says {self.mark}.".encode()


class Answers(NamedTuple):
    """What queries of a table as of block `seq` have answered, when it had `erased` erased documents."""

    table: Table
    seq: int
    erased: int
    found: dict[tuple[str, str], str]


@dataclass
class Transaction:
    """Its id is the same in all copies that have it, whereas a restore reuses blocks and versions."""

    id: str
    revisions: list[Revision]
    file: File | None
    created: set[tuple[str, str]]
    """The tables and keys at which it put a document where there was none, or an erased one."""
    types: dict[str, FieldTypes]
    """`State.types` at its block."""
    day: int
    """`World.day` at its block."""

    def name_of(self, revision: Revision) -> str:
        return f"{self.id}/{revision.table.id}/{revision.key}"

    def forbid_erasing_context(self) -> set[str]:
        return {each.table.rules.forbid_erasing(each.key) for each in self.revisions if not each.erased} - {
            ""
        }

    def end_context(self) -> None:
        """A context goes with the last content of its transaction, unless a rule keeps a delete."""
        if not any(map(has_content, self.revisions)) and not self.forbid_erasing_context():
            self.erase_context()

    def erase_context(self) -> None:
        for each in self.revisions:
            each.is_context_erased = each.context is not None


def has_content(revision: Revision) -> bool:
    return revision.data is not None and revision.erased is None


def context_of(revision: Revision) -> Any:
    return None if revision.is_context_erased else revision.context


def forbid_erasing(revisions: Iterable[Revision]) -> set[str]:
    """The problems with erasing these revisions. A retention does not keep a delete."""
    found = [(each, each.table.rules.forbid_erasing(each.key)) for each in revisions]
    return {problem for each, problem in found if problem == "held" or (problem and each.data is not None)}


def erasable(revisions: Iterable[Revision]) -> Iterator[Revision]:
    """What a plan erases of one document's revisions. A delete stays with the content that it ended."""
    is_kept = False
    for each in revisions:
        if each.erased is None:
            is_kept = is_kept or bool(forbid_erasing([each]))
            if not is_kept:
                yield each


@dataclass
class State:
    ledger: Ledger
    transactions: dict[int, Transaction] = field(default_factory=dict)
    """By block."""
    uploads: list[File] = field(default_factory=list)
    """Unfinished uploads."""
    ended: set[str] = field(default_factory=set)
    """The marks of uploads that an erasure has ended."""
    types: dict[str, FieldTypes] = field(default_factory=dict)
    """By table id."""
    answers: list[Answers] = field(default_factory=list)
    last_number: int = 0
    """The newest that the serial column has given in this copy, or before the copy was made."""
    migrated_seqs: list[int] = field(default_factory=list)
    """The last block of each migration that this copy has."""

    def documents(self) -> list[tuple[Table, str]]:
        return [(table, key) for table in self.ledger.tables for key in table.documents]

    def write(
        self, seq: int, tx: str, day: int, changes: list[Change], context: Any, file: File | None = None
    ) -> None:
        self.ledger.block(seq)
        revisions, created = [], set()
        for table, key, data in changes:
            if data is not None and not any(map(has_content, table.documents.get(key, [])[-1:])):
                created.add((table.id, key))
            self.ledger.write(table, key, data, seq)
            revisions.append(table.documents[key][-1])
            revisions[-1].context = context
        self.transactions[seq] = Transaction(tx, revisions, file, created, dict(self.types), day)
        self.uploads = [each for each in self.uploads if each != file]

    def erase(self, revisions: Iterable[Revision], *, ends_contexts: bool = True) -> None:
        """Unfinished uploads go with the newest revision."""
        for each in revisions:
            each.erased = self.ledger.last
            if ends_contexts:
                self.transactions[each.seq].end_context()
            if each is each.table.documents[each.key][-1]:
                self.end_uploads(one for one in self.uploads if one[:2] == (each.table.id, each.key))

    def end_uploads(self, files: Iterable[File]) -> None:
        self.ended |= {each.mark for each in files}
        self.uploads = [each for each in self.uploads if each.mark not in self.ended]

    def erased(self) -> set[str]:
        """The names of erased revisions, and all erased marks."""
        revisions = [(tx, each) for tx in self.transactions.values() for each in tx.revisions]
        return {tx.name_of(each) for tx, each in revisions if each.erased} | self.marks(erased=True)

    def repeat(self, erased: set[str], *, obeys_rules: bool = True) -> None:
        """Erases what other copies have `erased`."""
        for table, key in self.documents():
            listed = [r for r in table.documents[key] if self.transactions[r.seq].name_of(r) in erased]
            self.erase(
                erasable(listed) if obeys_rules else [each for each in listed if not each.erased],
                ends_contexts=obeys_rules,
            )
        for tx in self.transactions.values():
            context = tx.revisions[0].context
            if context and context["why"] in erased and not (obeys_rules and tx.forbid_erasing_context()):
                tx.erase_context()

    def marks_of(self, revision: Revision) -> dict[str, bool]:
        """The marks of a revision's content, file and context, and whether each is erased."""
        found = {}
        if revision.data is not None:
            found[revision.data["note"]] = revision.erased is not None
        if file := self.transactions[revision.seq].file:
            found[file.mark] = revision.erased is not None
        if revision.context is not None:
            found[revision.context["why"]] = revision.is_context_erased
        return found

    def marks(self, *, erased: bool) -> set[str]:
        found = dict.fromkeys(self.ended, True)
        for tx in self.transactions.values():
            for each in tx.revisions:
                # A revert copies a content, and the copy is erased on its own.
                for mark, is_erased in self.marks_of(each).items():
                    found[mark] = is_erased and found.get(mark, True)
        return {mark for mark, is_erased in found.items() if is_erased == erased}

    def files(self, table: Table, key: str, versions: int | None = None) -> dict[str, File | None]:
        """A document's current files by name; None if erased. A key that is created again has none.

        With `versions`, the files after so many of its revisions.
        """
        found: dict[str, File | None] = {}
        for each in table.documents[key][:versions]:
            if (table.id, key) in self.transactions[each.seq].created:
                found = {}
            if file := self.transactions[each.seq].file:
                found[file.name] = None if each.erased else file
        return found
