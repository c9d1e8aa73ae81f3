"""Check consecutive blocks: each by itself, and against the previous one."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from hashlib import sha256

import msgspec
from msgspec import UNSET

from stele.format.names import table_name
from stele.format.times import parse_time
from stele.verify import shape
from stele.verify.approval_history import ApprovalHistory
from stele.verify.approvals import RequiredSigners, signers_of_erasure
from stele.verify.contents import Reread, current_contents, opened
from stele.verify.corrections import Corrections, after, named_corrections
from stele.verify.ended_retentions import EndedRetentions
from stele.verify.erasures import Erasures
from stele.verify.errors import BrokenChain, Malformed, Mismatch, VerificationError
from stele.verify.history import CATALOGUE, History
from stele.verify.index_replay import Content, NewReplay, NewRows
from stele.verify.index_roots import NO_ROOTS, IndexRoots, RootCounts
from stele.verify.lifetimes import Lifetimes
from stele.verify.limits import EXPORT_LINE_SIZE_BYTES_MAX
from stele.verify.merkle import TreeBuilder, leaf_hash, root_of
from stele.verify.replaced_puts import ReplacedPuts
from stele.verify.state_replay import StateReplay
from stele.verify.store import Map, Store
from stele.verify.withheld import WithheldPlaces

_HASH_SIZE_BYTES = 32
_BACKSLASH, _COLON = b"\\:"  # Bytes are searched faster for an integer.
_NO_PREVIOUS = "0" * 64
_GENESIS = ("json-rfc8785", "rfc6962-sha256")
_INFO_DIFFERS = "the author or another detail of the transaction differs from what was recorded; info"
_transaction_id_matches = re.compile("[0-9a-f]{32}").fullmatch
_block_decoder = msgspec.json.Decoder(shape.Block)


class Chain:
    """A journal, as far as it has been read.

    `append` checks a block's own hashes, its link to the previous block, its time and the versions of its
    documents, and adds its header to the tree. If the whole journal was read, it also recomputes the state
    root and the roots of provable indexes at each seal. For `withheld` revisions, it checks everything except
    the content.
    """

    def __init__(
        self,
        ledger: str,
        name: str,
        *,
        first_seq: int = 0,
        history: bool = True,
        signers: Sequence[RequiredSigners] = (),
        replaced: ReplacedPuts | None = None,
        reread: Reread | None = None,
        new_rows: NewRows = dict,
        new_replay: NewReplay | None = None,
        store: Store | None = None,
        defers_seals: bool = False,
    ) -> None:
        """Start verifying the ledger with the hex id `ledger` at block `first_seq`.

        With `history`, every key is tracked, and state and index roots are recomputed if `first_seq` is 0.
        `replaced` must be empty, and collects the times of overwritten puts. Revisions must be signed by
        `signers`. `reread` fetches earlier blocks again. `new_rows`, `new_replay` and `store` supply storage.

        `defers_seals` checks the state roots together, which is faster. Then trust no block before `settle`.
        """
        store = store or Store()
        self.ledger = ledger
        self.name = name
        self.next_seq = first_seq
        self.revisions = 0
        self.withheld = 0
        self.withheld_places = WithheldPlaces(store.scratch)
        """The positions of revisions that have neither content nor an erasure.

        Filled only with `history`, and not part of a saved state.
        """
        self.tree = TreeBuilder()
        self.first_at = ""
        self.last_at = ""
        self.history = History(first_seq, replaced, store) if history else None
        self.erasures = Erasures(store)
        self.approvals = ApprovalHistory(ledger, signers, first_seq)
        self.approvals.ended_retentions = EndedRetentions(store)
        self._early_erasures = Map(store, "early erasures", int, tuple[int, ...])
        """By the block of the newest clock correction. Only another correction changes them."""
        self.lifetimes = Lifetimes(self.approvals, store)
        """With `history`, detects erasures of still-protected attachments and transaction metadata."""
        self.state = StateReplay(ledger, store) if history and first_seq == 0 else None
        self.indexes = IndexRoots(self.history, new_rows, new_replay) if self.history and self.state else None
        self._reread = reread
        self._defers_seals = defers_seals
        self.corrections: Corrections = ()
        self._first_seq = first_seq
        self.seals = 0
        self.state_root: bytes | None = None
        # Unknown in an export that begins later: the previous block is not part of it.
        self._previous = _NO_PREVIOUS if first_seq == 0 else None

    @property
    def previous(self) -> str | None:
        """The leaf hash of the last block in hex; None if it was not read."""
        return self._previous

    @property
    def early_erasures(self) -> tuple[int, ...]:
        """The blocks that erased data still under retention, as a later clock correction has revealed."""
        if not self.corrections:
            return ()
        seq, _ = self.corrections[-1]
        if seq not in self._early_erasures:
            self._early_erasures[seq] = self.approvals.ended_retentions.early(self.corrections)
        return self._early_erasures[seq]

    @property
    def index_roots(self) -> RootCounts:
        return NO_ROOTS if self.indexes is None else self.indexes.counts

    def restore(
        self, tree: TreeBuilder, previous: str, first_at: str, last_at: str, corrections: Corrections
    ) -> None:
        """Continue after `tree.size` blocks that were checked before."""
        self.tree = tree
        self.next_seq = tree.size
        self._previous = previous
        self.first_at, self.last_at = first_at, last_at
        self.corrections = corrections

    def append(self, line: bytes) -> None:
        """Check the next block, JSON text as served. Raises VerificationError."""
        try:
            self._append(line)
        except VerificationError:
            _settle_before_error(self.settle)
            raise

    def settle(self) -> None:
        """Check the state roots that were deferred. Raises Mismatch for the first wrong one."""
        if self.state is not None and self._defers_seals:
            self.state.root()

    def _append(self, line: bytes) -> None:
        seq = self.next_seq
        if len(line) > EXPORT_LINE_SIZE_BYTES_MAX:
            raise Malformed(
                f"block {seq}: bytes", expected=f"<= {EXPORT_LINE_SIZE_BYTES_MAX}", found=len(line)
            )
        block = shape.decode(_block_decoder, line, f"block {seq}")
        header, information = shape.canonical(block.header), shape.canonical(block.info)
        self._check_header(block.header)
        _expect(seq, _INFO_DIFFERS, block.header.info, sha256(information).hexdigest())
        self.erasures.check_block(block, seq)
        signers = signers_of_erasure(self.ledger, block.info, block.header.at)
        if isinstance(block.info.erasure, shape.Erasure):
            self._check_erasure(block.info.erasure, block.header, signers)
        self.corrections = after(self.corrections, block, self.last_at)
        # The block's own three members have a colon each.
        colons = 3 + header.count(_COLON) + information.count(_COLON) + self._check_revisions(block)
        _check_members(line, colons, seq)

        hashed = leaf_hash(header)
        self.tree.append(hashed)
        self._previous = hashed.hex()
        self.first_at = self.first_at or block.header.at
        self.last_at = block.header.at
        self.next_seq = seq + 1
        self.revisions += len(block.revisions)

    def reads_contents(self, table_id: str) -> bool:
        """Whether a check of a table's next revisions needs more of their contents than the hashes."""
        table = self.approvals.tables.get(table_name(table_id))
        if table is None or self.indexes is None or table_id in self.indexes.tables:
            return True
        return bool(table.entry.system) or table.entry.declaration is not None

    def append_hash(self, hashed: bytes, prev: object) -> None:
        """Append a block of unknown format, checking only its link to the previous block.

        All later blocks must be appended this way too. Raises BrokenChain.
        """
        if self._previous not in (None, prev):
            raise BrokenChain("prev", expected=self._previous, found=prev)
        self.tree.append(hashed)
        self._previous = hashed.hex()
        self.next_seq += 1

    def _check_erasure(self, erasure: shape.Erasure, header: shape.Header, signers: Sequence[str]) -> None:
        """Check an erasure against the holds, the retention and the approval rules of its table."""
        self.approvals.check_erasable(erasure, header.seq)
        self.lifetimes.erase(erasure, header)
        marked_at = self.erasures.newest_put_at.pop(header.seq, None)
        if self.history is not None:
            # The marks are not hashed: a server can leave them out, and an auditor's copy predates them.
            written_at_us = self.history.erased_put_at_us(erasure, header.seq)
        else:
            written_at_us = None if marked_at is None else parse_time(marked_at)
        if written_at_us is not None:
            self.approvals.check_not_retained(erasure, header, written_at_us)
        # After a correction of the time, earlier versions let contents expire before their own age.
        self.approvals.check_erasure_approved(
            erasure, header, signers, None if self.corrections else written_at_us
        )
        if self.indexes is not None:
            self.indexes.erase(erasure, header.seq)

    def _check_header(self, header: shape.Header) -> None:
        seq = self.next_seq
        if header.seq != seq:
            raise BrokenChain(f"block {seq}: seq", expected=seq, found=header.seq)
        _expect(seq, "ledger", self.ledger, header.ledger)
        if self._previous is not None and header.prev != self._previous:
            raise BrokenChain(f"block {seq}: prev", expected=self._previous, found=header.prev)
        if _transaction_id_matches(header.tx) is None:
            raise Malformed(f"block {seq}: tx", expected="32 lowercase hex digits", found=header.tx[:64])
        shape.check_time(header.at, f"block {seq}: at")
        # Times in this canonical form sort like their text.
        if header.at < self.last_at and header.kind != "correction":
            raise BrokenChain(f"block {seq}: at", expected=f">= {self.last_at}", found=header.at)
        if (seq == 0) != (header.kind == "genesis"):
            expected = "genesis" if seq == 0 else "another than genesis"
            raise Mismatch(f"block {seq}: kind", expected=expected, found=header.kind)
        if seq == 0:
            _expect(seq, "name", self.name, header.name)
            _expect(seq, "codec and hash profile", _GENESIS, (header.codec, header.hash_profile))
            _expect(seq, "revision_count", 0, header.revision_count)
        elif header.names_ledger:
            raise Malformed(f"block {seq}: codec, hash_profile and name belong to the genesis block only")
        self._check_seal(header)

    def _check_seal(self, header: shape.Header) -> None:
        """Check the header fields that belong to seals, the blocks that record the state root.

        A seal has that root, lists the time corrections and has no revisions. Other blocks have no such root.
        """
        seq = self.next_seq
        named = named_corrections(header, f"block {seq}")
        if header.kind != "seal":
            if header.state_root is not UNSET:
                raise Malformed(f"block {seq}: state_root belongs to a seal only")
            return
        _expect(seq, "revision_count", 0, header.revision_count)
        if not isinstance(header.state_root, str):
            raise Malformed(f"block {seq}: a seal without state_root")
        self.state_root = shape.decode_hex(header.state_root, _HASH_SIZE_BYTES, f"block {seq}: state_root")
        # Corrections before the first block of the export are known only from its seals.
        shown = tuple(each for each in named if each[0] >= self._first_seq)
        _expect(seq, "corrections", self.corrections, shown)
        self.seals += 1
        if self.state is not None:
            self.state.seal(seq, self.state_root)
            if not self._defers_seals:
                self.state.root()
        if self.indexes and self.history and self.state:
            self.indexes.seal(seq, partial(current_contents, self.history, self.state, self._reread))

    def _check_revisions(self, block: shape.Block) -> int:
        """Check a block's revisions. Returns their JSON's colon count, used to detect duplicate keys."""
        seq = self.next_seq
        _expect(seq, "revision_count", block.header.revision_count, len(block.revisions))
        hashes = []
        colons = 0
        at_us = parse_time(block.header.at)
        for index, revision in enumerate(block.revisions):
            leaf, encoded = revision.leaf, shape.canonical(revision.leaf)
            salt = payload = b""
            opens = 1  # A colon for salt or erased.
            if revision.erased is not UNSET:
                self.erasures.claim(revision, block.header, index)
            elif revision.salt is UNSET and revision.data is UNSET:
                self.withheld += 1
                if self.history is not None:
                    self.withheld_places.add(leaf.table, seq, index)
                opens = 0
            else:
                salt, payload = opened(revision, seq, index)
            _check_previous(leaf, seq)
            if leaf.table == CATALOGUE:
                self._change_table(block, payload)
            else:
                self.approvals.append(leaf, seq, block.header.at, payload)
            hashes.append(hashed := leaf_hash(encoded))
            if self.indexes is not None and leaf.table in self.indexes.tables:
                self.indexes.append(leaf, seq, Content(hashed, salt, payload) if payload else None)
            if self.history is not None:
                self.history.append(leaf, seq, at_us)
            if self.state is not None:
                if self.state.is_resumed:
                    self.state.expect(leaf)
                self.state.put(leaf.table, leaf.key, (leaf.version, seq, hashed))
            # One for leaf, one for data.
            colons += 1 + opens + encoded.count(_COLON) + (payload.count(_COLON) + 1 if payload else 0)
        _expect(seq, "revision_root", block.header.revision_root, root_of(hashes).hex())
        self.approvals.end_block(seq, self.history)
        if self.history is not None:
            self.lifetimes.append(block, at_us)
        return colons

    def _change_table(self, block: shape.Block, payload: bytes) -> None:
        seq, leaf = self.next_seq, block.revisions[0].leaf
        if len(block.revisions) > 1:
            raise Malformed(f"block {seq}: a change of a table must be the only revision of its block")
        self.approvals.append(leaf, seq, block.header.at, payload)
        self.approvals.open_hold(leaf.key, seq, shape.canonical(block.info))
        if self.indexes is not None:
            self.indexes.change_table(self.approvals.tables[leaf.key], seq)


@contextmanager
def settling(settle: Callable[[], None]) -> Iterator[None]:
    """Check the deferred seals at the end of the context, also if an error ends it."""
    try:
        yield
    except Exception:
        _settle_before_error(settle)
        raise
    settle()


def _settle_before_error(settle: Callable[[], None]) -> None:
    """A wrong seal is an earlier fault than the present error. But a full disk must not hide that error."""
    with suppress(OSError):
        settle()


def _check_previous(leaf: shape.Leaf, seq: int) -> None:
    if (leaf.prev_seq is None) != (leaf.version == 0) or (leaf.prev_seq or 0) > seq:
        raise BrokenChain(
            f"block {seq}: prev_seq of version {leaf.version} of {leaf.key!r}", found=leaf.prev_seq
        )


def _check_members(line: bytes, colons: int, seq: int) -> None:
    """Refuse duplicate JSON keys, because another parser might use the value that was not checked.

    `colons` counts the colons in the parsed and re-encoded block. If `line` has as many, and no \\u escapes,
    parsing dropped no duplicate. Otherwise the line is parsed again.
    """
    if line.count(_COLON) != colons or (_BACKSLASH in line and b"\\u" in line):
        shape.refuse_repeated_members(line, f"block {seq}")


def _expect(seq: int, what: str, expected: object, found: object) -> None:
    if expected != found:
        raise Mismatch(f"block {seq}: {what}", expected=expected, found=found)
