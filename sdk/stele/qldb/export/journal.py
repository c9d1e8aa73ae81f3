"""Check a QLDB journal: the chain of blocks, and the digests kept by its owner."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence

import msgspec

from stele.format.names import table_name
from stele.qldb.export.block import CLOCKS_US, CUT, SYSTEM, TIME, Block, Revision
from stele.qldb.export.definitions import Definitions
from stele.qldb.export.digests import KeptDigest
from stele.qldb.export.limits import DOCUMENTS_COUNTED_MAX, NOTES_SHOWN_MAX
from stele.qldb.tree import dot
from stele.verify.errors import BrokenChain, Incomplete, Mismatch

GAP = "a revision whose earlier versions are missing"
UNCOUNTED = f"a document after the first {DOCUMENTS_COUNTED_MAX}: its versions may have gaps"

_DELETED = -1


class Unverified(msgspec.Struct, frozen=True):
    """One kind of data that the export's hashes do not cover, with its count and first occurrences."""

    what: str
    count: int
    blocks: list[int]
    documents: list[str]


class JournalReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result of checking a journal.

    `anchored_to` is the newest block covered by a kept digest: blocks up to it are proved to be unchanged.
    """

    strand: str
    first: int
    blocks: int
    revisions: int
    digests: int
    anchored_to: int | None
    unverified: list[Unverified]


class Journal:
    """Checks consecutive blocks, each of which must have passed `check_block`."""

    def __init__(
        self, strand: str, first: int, digests: Sequence[KeptDigest], *, partial: bool = False
    ) -> None:
        """Start checking the QLDB journal with the id `strand` at block `first`.

        `digests` are those that the journal's owner saved, sorted by the last block that they cover.

        `partial`: accept documents that lack versions.
        """
        self.strand = strand
        self.first = self.next = first
        self.revisions = 0
        self.blocks_with_literals = 0
        self._partial = partial
        self._is_of_stele = False
        """Whether Stele, not QLDB, wrote the current blocks. Stele reuses keys, even after a deletion."""

        self._without_content: set[tuple[str, str]] = set()
        """Table and key of the documents whose newest revision is redacted."""

        self._table_ids: dict[str, str] = {}
        """The ids of the tables that Stele's blocks have written to, by name."""

        self._versions: dict[str, int] = {}
        """The newest version of each document, or _DELETED."""

        self._previous: bytes | None = None
        self._digests = [each for each in digests if each.strand == strand]
        self._compared = 0
        self._anchored_to: int | None = None
        # Complete subtrees, largest first, each with its number of blocks.
        self._subtrees: list[tuple[int, bytes]] = []
        self._timestamp_us = 0
        self._confirmed_us = self._unconfirmed_us = 0
        """The latest commit times of blocks with revisions: those covered by a hash, and those not."""

        self.definitions = Definitions()
        self._counts: Counter[str] = Counter()
        self._places: defaultdict[str, list[int]] = defaultdict(list)
        self._documents: defaultdict[str, list[str]] = defaultdict(list)
        for each in digests:
            if each.strand != strand:
                self._note(f"{each.file} belongs to another journal, {each.strand}", each.tip)

    def append(self, block: Block) -> None:
        """Check a block against the previous ones. Raises VerificationError."""
        if block.strand != self.strand:
            raise Mismatch("blockAddress.strandId", expected=self.strand, found=block.strand)
        if block.sequence_no != self.next:
            raise BrokenChain("blockAddress.sequenceNo", expected=self.next, found=block.sequence_no)
        if self._previous is not None and block.previous_hash != self._previous:
            raise BrokenChain("previousBlockHash", expected=self._previous, found=block.previous_hash)
        self._is_of_stele |= block.tables is not None
        if self._is_of_stele:
            self._check_of_stele(block)
        else:
            for revision in block.revisions:
                self._check_version(revision, block.sequence_no)
        self._previous = block.hash
        self.next += 1
        self.revisions += len(block.revisions)
        self._look_at(block)
        if self.first == 0:
            self._add(block.hash)

    def digest(self) -> bytes:
        """The hash over all blocks so far, of a journal that begins at block 0."""
        found = b""
        for _, each in reversed(self._subtrees):
            found = dot(each, found)
        return found

    def report(self) -> JournalReport:
        """Summarize the verification of the journal. Call it after the last block has been added."""
        for each in self._digests[self._compared :]:
            why = "its block is not among those that were exported"
            if self.first:
                why = f"a digest is over all blocks from 0 on, and the first one here is {self.first}"
            self._note(f"{each.file}: {why}", each.tip)
        return JournalReport(
            strand=self.strand,
            first=self.first,
            blocks=self.next - self.first,
            revisions=self.revisions,
            digests=self._compared,
            anchored_to=self._anchored_to,
            unverified=[
                Unverified(what, count, self._places[what], self._documents[what])
                for what, count in self._counts.items()
            ],
        )

    def erased_documents(self) -> list[tuple[str, str]]:
        """(table, key) of each document whose current revision is erased. Only Stele allows that."""
        return sorted(self._without_content) if self._is_of_stele else []

    def _check_of_stele(self, block: Block) -> None:
        """Check a block exported by Stele for missing `transactionInfo` and inconsistent table ids.

        The block's hashes reveal neither fault. Raises VerificationError.
        """
        if not self._partial and any(each.what == SYSTEM for each in block.doubts):
            raise Incomplete("its transaction is missing; to import the block without it, add --partial")
        for table_id in block.system_tables:
            if table_name(table_id) in self.definitions.tables:
                raise Mismatch(f"a document of {table_id} lacks its tableId, but that is not a system table")
        for entry in block.tables or ():
            if entry.is_creation:
                self._table_ids.pop(entry.name, None)
        for each in block.revisions:  # Another id would replace the table.
            known = self._table_ids.setdefault(each.table, each.table_id)
            if known != each.table_id:
                raise Mismatch(f"the tableId of {each.table}", expected=known, found=each.table_id)

    def _check_version(self, revision: Revision, place: int) -> None:
        """Check that a revision's version follows the document's previous one. Raises VerificationError.

        Hashes alone detect neither two swapped revisions nor a revision that was replaced by its hash.
        """
        document, version = revision.document, revision.version
        last = self._versions.get(document)
        if last is None and len(self._versions) >= DOCUMENTS_COUNTED_MAX:
            self._note(UNCOUNTED, place, document)
            return
        wrong = ""
        if last == _DELETED:
            wrong = f"{CUT}: document {document} has version {version} after its deletion"
        elif last is not None and version <= last:
            raise Mismatch(f"revisions: version {version} of {document} follows version {last}")
        elif version != (0 if last is None else last + 1) and (last is not None or self.first == 0):
            wrong = f"{GAP}: version {version} of {document}"
        if wrong:
            if not self._partial:
                raise Incomplete(f"{wrong}; to import the block nevertheless, add --partial")
            self._note(wrong.partition(":")[0], place, document)
        self._versions[document] = _DELETED if revision.kind == "deletion" else version

    def _add(self, block_hash: bytes) -> None:
        size, found = 1, block_hash
        while self._subtrees and self._subtrees[-1][0] == size:
            found = dot(self._subtrees.pop()[1], found)
            size *= 2
        self._subtrees.append((size, found))
        while self._compared < len(self._digests) and self._digests[self._compared].tip < self.next:
            kept = self._digests[self._compared]
            if self.digest() != kept.digest:
                raise Mismatch(f"the digest kept in {kept.file}", expected=kept.digest, found=self.digest())
            self._compared += 1
            self._anchored_to = kept.tip

    def _look_at(self, block: Block) -> None:
        for revision in block.revisions:
            self.definitions.note_table(revision.table_id, revision.table)
            if revision.kind == "redacted":
                self._without_content.add((revision.table, revision.document))
            elif self._without_content:
                self._without_content.discard((revision.table, revision.document))
        self.blocks_with_literals += block.has_literals
        for entry in block.tables or ():
            self.definitions.set_table(entry)
        # Stele's statements repeat what its catalogue says, and include those that failed.
        for statement in () if self._is_of_stele else block.definitions:
            self.definitions.apply(statement)
        for what, document in block.doubts:
            self._note(what, block.sequence_no, document)
        if block.revisions:
            self._check_time(block)
        # No hash covers this time, but it must not decrease.
        if block.timestamp_us < self._timestamp_us:
            self._note("a blockTimestamp before that of the block before", block.sequence_no)
        self._timestamp_us = block.timestamp_us

    def _check_time(self, block: Block) -> None:
        """Check unauthenticated commit times against other blocks' hashed times. Raises VerificationError."""
        if any(doubt.what == TIME for doubt in block.doubts):
            if block.at_us < self._confirmed_us - CLOCKS_US:
                raise Mismatch("the txTime of a revision, which no hash confirms, is before earlier blocks")
            self._unconfirmed_us = max(self._unconfirmed_us, block.at_us)
        else:
            if block.at_us < self._unconfirmed_us - CLOCKS_US:
                raise Mismatch("an earlier block has a later txTime, which no hash confirms")
            self._confirmed_us = max(self._confirmed_us, block.at_us)

    def _note(self, what: str, place: int, document: str = "") -> None:
        self._counts[what] += 1
        if len(self._places[what]) < NOTES_SHOWN_MAX:
            self._places[what].append(place)
            if document:
                self._documents[what].append(document)
