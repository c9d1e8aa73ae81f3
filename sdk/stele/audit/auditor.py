"""Audit a journal: recompute all blocks, versions, state roots and checkpoints.

The auditor trusts only its own copy and the signatures that its policy demands.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterable, Iterator
from contextlib import AbstractContextManager, aclosing, suppress
from dataclasses import dataclass
from hashlib import sha256
from itertools import chain, islice
from time import monotonic
from typing import Literal

import msgspec

from stele.audit.erased_contents import ErasedContents
from stele.audit.journal_copy import CopyDamaged, Incoming, JournalCopy, current_week
from stele.audit.saved_numbers import restore_store, save_store
from stele.audit.saved_trees import SavedTrees
from stele.audit.state_file import Summary
from stele.client import Ledger, Rollback, SignedCheckpoint, VerificationFailed
from stele.client.errors import NotFound
from stele.common.observer import log_warning
from stele.journal.spilled_store import spilled_store
from stele.verify.chain import Chain, settling
from stele.verify.checkpoint import Checkpoint, parse_checkpoint
from stele.verify.errors import Incomplete, Mismatch, UnknownForm, Unsigned, VerificationError, checking
from stele.verify.index_roots import NO_ROOTS, RootCounts
from stele.verify.policy import TrustPolicy
from stele.verify.saved_chain import Mark, head_of, mark, mark_in, take_up
from stele.verify.shape import Block
from stele.verify.store import StateDamaged
from stele.verify.withheld import LateErasure, WithheldPlaces
from stele.wire.journal import KeptCheckpoint

Progress = Callable[[int], None]
"""Called with the number of blocks checked so far."""

_SAVE_EVERY_S = 60
"""When a long audit first saves its state so that it can resume. Saving waits for the next seal block.

The interval doubles after each save, because a save may rewrite the whole state map.
"""

_OWN_COPY_ADVICE = (
    "This says nothing about the cluster: the likely cause is your own disk, or a change to the folder. Keep "
    "the folder, copy its checkpoints.json into a new folder, and audit into the new folder"
)

_ROUNDS_MAX = 3
"""The most checkpoints that one audit pass reads up to.

A pass reads on to reach erasures that were committed while it ran. A busy ledger may always have more.
"""


@dataclass(frozen=True, slots=True)
class AuditReport:
    """The result of an audit: counts and root hashes of the verified local copy of the journal.

    `checkpoints` counts the signed checkpoints compared since the auditor started. `withheld` counts
    revisions whose content is missing although the copy shows no erasure. Either the auditor may not read the
    content, or it was erased during the download, in a block not copied yet. `stele.verify.ExportReport`
    explains `last_at`, `unsigned_releases`, `early_erasures`, `index_roots` and `unkept_contexts`.
    """

    ledger: str
    size: int
    root: bytes
    last_at: str
    revisions: int
    withheld: int
    unsigned_releases: int
    early_erasures: tuple[int, ...]
    keys: int
    seals: int
    state_root: bytes | None
    checkpoints: int
    new_blocks: int
    index_roots: RootCounts = NO_ROOTS
    unkept_contexts: int = 0


class Auditor:
    """Verifies a ledger's journal, and keeps the verified blocks in a local copy.

    Call `replay` once, then `follow_once` repeatedly.
    """

    def __init__(
        self,
        ledger: Ledger,
        ledger_id: str,
        origin: str,
        log: TrustPolicy,
        copy: JournalCopy,
        *,
        own: bool = False,
    ) -> None:
        """Prepare to audit `ledger` and to store its verified blocks in `copy`.

        `log` is the log's key without cosigners, for comparing checkpoints of any age.

        `own`: read the journal from the answering node's own disk, also on a follower.
        """
        self._consistency: Literal["strong", "snapshot"] = "snapshot" if own else "strong"
        self._ledger = ledger
        self._origin = origin
        self._log = log
        self._copy = copy
        self._ledger_id = ledger_id
        self._is_replayed = False
        self._checkpoints = 0
        self._compared_week = copy.opened_week
        # Verified blocks that no checkpoint covers yet. They survive a broken connection.
        self._incoming: Incoming | None = None

    def _begin(self, summary: Summary | None = None) -> None:
        self._store = spilled_store(self._copy.state)
        self._store.unpaged_bytes = 0  # Only pages are saved.
        if summary is not None:
            restore_store(self._store, self._copy.state, summary.store)
        self._trees = SavedTrees(self._copy.state, self._store, [] if summary is None else summary.trees)
        self._chain = Chain(
            self._ledger_id,
            self._ledger.name,
            reread=self._reread,
            new_replay=self._trees.new_replay,
            store=self._store,
            defers_seals=True,
        )
        self._chain.withheld_places = WithheldPlaces(self._store)
        self._erased = ErasedContents(self._copy, self._store)
        self._offset_bytes, self._digest = self._copy.begin_bytes, _digest_of(())
        self._mark: Mark | None = None
        self._save_after(_SAVE_EVERY_S)
        if summary is not None:
            take_up(self._chain, summary.head)
            self._trees.restore(self._chain)
            self._offset_bytes, self._digest = summary.head.mark.offset_bytes, summary.head.mark.digest

    def replay(self, progress: Progress | None = None, *, from_start: bool = False) -> None:
        """Verify the local journal copy, and compare it with the checkpoint it was last checked against.

        Resumes from the saved audit state, unless `from_start` is set. That state is checked against the same
        checkpoint, and rebuilt if damaged. Blocks verified earlier are only compared with a saved digest:
        once a week, and whenever their file was modified. Raises VerificationError.
        """
        try:
            with self._checking_copy():
                self._replay(None if from_start else self._summary(), progress)
        except StateDamaged as error:
            self._rebuild(error, progress)
        self._is_replayed = True

    def _rebuild(self, error: StateDamaged, progress: Progress | None) -> None:
        log_warning(f"warning: {error}; rebuilding the audit's state from the copy")
        with self._checking_copy():
            self._replay(None, progress)

    def _checking_copy(self) -> AbstractContextManager[None]:
        return checking(f"the auditor's own copy in {self._copy.directory}", _OWN_COPY_ADVICE)

    def _compare_copy(self) -> None:
        """Raise VerificationFailed if blocks in the local journal copy changed after they were verified."""
        size = self._chain.next_seq
        try:
            with self._checking_copy():
                _compare_digest(size, self._digest, _digest_of(self._reread(0, size)))
        except Mismatch as error:
            raise VerificationFailed(str(error)) from error

    def _replay(self, summary: Summary | None, progress: Progress | None) -> None:
        if self._incoming is not None:
            self._incoming.close()
            self._incoming = None
        if summary is None:
            self._copy.state.delete()
        self._begin(summary)
        if summary is not None and summary.incoming_bytes and self._resume(summary):
            return
        note = self._copy.note()
        with checking("checkpoint.note"):
            known = None if note is None else self._opened(note)
        if known is not None and known.size <= self._chain.next_seq:
            raise StateDamaged("the saved state is newer than the copy's checkpoint")
        with settling(self._chain.settle):
            for line in self._copy.blocks(self._offset_bytes):
                self._append(line)
                if known is not None and self._chain.next_seq == known.size:
                    _compare(known, self._chain.tree.root())
                self._save_if_due()
                if progress is not None:
                    progress(self._chain.next_seq)
        if known is not None and self._chain.next_seq < known.size:
            raise Incomplete(
                "journal.ndjson was truncated or deleted; blocks of the copy",
                expected=f">= {known.size}",
                found=self._chain.next_seq,
            )
        self._name_withheld()
        # They were checked before they were copied, under the roles of that time.
        self._chain.withheld_places.clear()

    def _name_withheld(self) -> None:
        """Warn of the first revision whose content the local copy lacks. No hash shows who left it out."""
        places = self._chain.withheld_places
        if not places.tables or self._chain.withheld <= len(self._copy.late_erasures()):
            return
        (seq, index), table = min((next(places.of(each)), each) for each in places.tables)
        leaf = msgspec.json.decode(next(self._reread(seq, seq + 1)), type=Block).revisions[index].leaf
        log_warning(
            f"warning: the copy in {self._copy.directory} lacks contents, first that of version "
            f"{leaf.version} of {leaf.key!r} in table {table!r}. If your roles let you read it when it was "
            "copied, the copy may have been altered"
        )

    def _summary(self) -> Summary | None:
        """Load the saved audit state; None if the audit must start from the first block.

        Raises Mismatch if the blocks that the state covers were altered.
        """
        if (frames := self._copy.replay()) is not None:  # An earlier version ran last.
            if (at := mark_in(frames)) is not None and self._copy.note() is not None:
                _compare_digest(at.size, at.digest, self._copy.hashed(at.offset_bytes).digest())
            return None
        summary = self._copy.state.summary()
        if summary is None or summary.head.ledger != self._ledger_id:
            return None
        if not summary.incoming_bytes and summary.stamp != self._copy.stamp:
            at = summary.head.mark
            if self._copy.size_bytes < at.offset_bytes:
                return None  # The checkpoint decides whether blocks are missing.
            _compare_digest(at.size, at.digest, _digest_of(islice(self._copy.blocks(), at.size)))
        return summary

    def _resume(self, summary: Summary) -> bool:
        """Recover the blocks that an interrupted audit verified but did not add to its journal copy.

        Returns False if the copy already has them.
        """
        if self._copy.size_bytes == summary.copy_bytes:
            self._incoming = self._copy.incoming(summary.incoming_bytes)
        size = self._chain.next_seq
        lines = self._reread(0, size + 1)
        digest, seal = _digest_of(islice(lines, size)), next(lines, b"")
        if _toggled(digest, size, seal) != summary.lines_digest:
            raise StateDamaged("the blocks of an interrupted run are missing or damaged")
        if self._incoming is not None:
            self._append(seal)
            self._chain.settle()  # A fault here is one of the saved state, and not of the cluster.
        return self._incoming is not None

    def _reread(self, from_seq: int, to_seq: int) -> Iterator[bytes]:
        incoming = () if self._incoming is None else self._incoming.blocks()
        return islice(chain(self._copy.blocks(), incoming), from_seq, to_seq)

    def _append(self, line: bytes) -> None:
        seq, seals, awaited = self._chain.next_seq, self._chain.seals, self._chain.erasures.awaited
        self._mark = None
        before = mark(self._chain, self._offset_bytes, self._digest) if b'"seal"' in line else None
        self._chain.append(line)
        if self._chain.seals > seals:
            self._mark = before
        self._erased.note(line, awaited - self._chain.erasures.awaited)
        self._digest = _toggled(self._digest, seq, line)
        self._offset_bytes += len(line) + 1

    def _save_after(self, interval_s: float) -> None:
        self._save_interval_s, self._save_at_s = interval_s, monotonic() + interval_s

    def _save_if_due(self) -> None:
        if self._mark is not None and monotonic() >= self._save_at_s:
            self._save()
            self._save_after(2 * self._save_interval_s)

    def _save(self) -> None:
        """Save the audit's progress to disk, but only if the last verified block is a seal (a state root)."""
        if self._mark is None:
            return
        self._chain.settle()
        if self._incoming is not None:
            self._incoming.sync()
        trees = self._trees.save(self._chain)
        summary = Summary(
            head=head_of(self._chain, self._mark),
            store=save_store(self._store, self._copy.state),
            trees=trees,
            lines_digest=self._digest,
            stamp=self._copy.stamp,
            copy_bytes=self._copy.size_bytes,
            incoming_bytes=max(0, self._offset_bytes - self._copy.size_bytes),
        )
        self._copy.state.commit(summary)
        self._copy.delete_replay()

    def keep(self) -> None:
        """Remove erased contents from the copy, and save the state from which the next audit resumes.

        Does nothing without a new checkpoint since the last save, or while verified blocks are not yet in the
        journal copy.
        """
        if self._is_replayed and self._incoming is None and self._mark is not None:
            try:
                self._remove_erased()
                self._save()
                self._trees.restore(self._chain)  # A run that follows for months must check its rows too.
            except StateDamaged as error:
                self._rebuild(error, None)
                self._remove_erased()
                self._save()
            self._copy.end_overwrites()
            self._mark = None
            self._save_after(_SAVE_EVERY_S)

    def _remove_erased(self) -> None:
        if self._chain.history is not None:
            with self._checking_copy():
                self._erased.remove(self._chain.history, self._replace_line)

    def _replace_line(self, seq: int, former: bytes, new: bytes) -> None:
        self._digest = _toggled(_toggled(self._digest, seq, former), seq, new)
        if self._mark is not None:
            digest = _toggled(_toggled(self._mark.digest, seq, former), seq, new)
            self._mark = msgspec.structs.replace(self._mark, digest=digest)

    async def follow_once(self, progress: Progress | None = None) -> AuditReport:
        """Download and verify the journal's new blocks, and add them to the local copy.

        Stops at the ledger's newest checkpoint. If contents were erased meanwhile, it reads on to a later
        checkpoint, because an erasure is checked against holds and retention only when its block is replayed.
        Raises VerificationFailed, with evidence saved beside the copy, and other SteleErrors.
        """
        if not self._is_replayed:
            self.replay()
        if (week := current_week()) != self._compared_week:
            self._compare_copy()
            self._compared_week = week
        try:
            return await self._follow(progress)
        except StateDamaged as error:
            self._rebuild(error, progress)
            return await self._follow(progress)

    async def _follow(self, progress: Progress | None) -> AuditReport:
        before = self._chain.next_seq
        for _ in range(_ROUNDS_MAX):
            if not await self._catch_up(progress):
                break
        if self._erased.is_due:
            self.keep()
        erased_late = sum(seq < self._chain.next_seq for seq in self._copy.late_erasures())
        return AuditReport(
            ledger=self._ledger.name,
            size=self._chain.next_seq,
            root=self._chain.tree.root(),
            last_at=self._chain.last_at,
            revisions=self._chain.revisions,
            withheld=self._chain.withheld + self._chain.erasures.awaited - erased_late,
            unkept_contexts=self._chain.lifetimes.unkept_contexts,
            unsigned_releases=self._chain.approvals.unsigned_releases,
            early_erasures=self._chain.early_erasures,
            keys=0 if self._chain.history is None else self._chain.history.keys,
            seals=self._chain.seals,
            state_root=self._chain.state_root,
            checkpoints=self._checkpoints,
            new_blocks=self._chain.next_seq - before,
            index_roots=self._chain.index_roots,
        )

    async def _catch_up(self, progress: Progress | None) -> bool:
        """Audit the blocks up to the newest checkpoint.

        Returns True if a revision arrived erased, but the block that records its erasure is not read yet.
        """
        newest = await self._ledger.checkpoint()  # Verified under the policy, and extends the last one.
        self._log = (await self._ledger.guard()).log  # The log's key may have been replaced.
        size = self._chain.next_seq
        if newest.size > size or (newest.size == size and self._incoming is not None):
            return await self._extend(newest, progress)
        self._check_unchanged(newest)
        await self._check_missing()  # Copies of earlier versions may name erasures that do not exist.
        return self._chain.erasures.awaited > 0

    def _check_unchanged(self, newest: SignedCheckpoint) -> None:
        if newest.size < self._chain.next_seq:
            raise Rollback(
                f"the copy has {self._chain.next_seq} blocks, and the server shows {newest.size}",
                remembered=self._copy.note(),
                seen=newest.note,
            )
        root = self._chain.tree.root()
        if root != newest.root:
            raise VerificationFailed(
                f"the cluster shows another history: the copy's root of {newest.size} blocks is {root.hex()}",
                remembered=self._copy.note(),
                seen=newest.note,
            )

    async def _extend(self, newest: SignedCheckpoint, progress: Progress | None) -> bool:
        if self._incoming is None:
            self._incoming = self._copy.incoming()
        kept = self._ledger.checkpoints(self._chain.next_seq + 1)
        signed = _Signed(kept, newest, self._opened)
        try:
            async with aclosing(kept):
                with settling(self._chain.settle):
                    await self._read(signed, self._incoming, progress)
            try:
                late = await self._check_missing()
            except VerificationFailed as error:
                raise Incomplete(str(error)) from error  # So that the blocks are kept as evidence.
        except VerificationError as error:
            with suppress(CopyDamaged):  # A full disk is reported below.
                self._compare_copy()  # Roots of indexes are recomputed from the copy's older blocks.
            if isinstance(error, UnknownForm):
                # Raises ClientOutdated if the true block is newer. Otherwise the first error stands.
                with suppress(VerificationFailed, NotFound):
                    await self._ledger.block_receipt(self._chain.next_seq)
            note = signed.note or newest.note
            try:
                evidence = f"evidence: {self._copy.refuse(self._incoming, note)}"
            except CopyDamaged as unsaved:  # A full disk must not hide the verdict.
                evidence = f"the evidence is incomplete: {unsaved}"
            raise VerificationFailed(
                f"the cluster's journal failed verification: {error} ({evidence})",
                remembered=self._copy.note(),
                seen=note,
            ) from error
        self._copy.accept(self._incoming, newest.note, [each.erased_by for each in late])
        self._incoming = None
        return bool(late) or self._chain.erasures.awaited > 0

    async def _check_missing(self) -> list[LateErasure]:
        """Ask the ledger to prove that later blocks erased the contents missing so far.

        Returns only the erasures that were not announced: the server had left out the content without marking
        the revision as `erased`. Raises VerificationFailed.
        """
        await self._ledger.prove_erasures(self._chain.erasures.awaited_claims())
        unmarked = await self._ledger.check_withheld(self._chain.withheld_places, self._chain.next_seq)
        self._chain.withheld_places.clear()
        return unmarked

    async def _read(self, signed: _Signed, incoming: Incoming, progress: Progress | None) -> None:
        end = signed.newest.size
        if self._chain.next_seq == end:  # The connection broke after the last block.
            _compare(signed.newest, self._chain.tree.root())
            return
        async with aclosing(self._export(end)) as lines:
            await anext(lines)  # Skip the head: everything in it is checked below.
            async for line in lines:
                checkpoint = await signed.of_size(self._chain.next_seq + 1)
                incoming.add(line)
                self._append(line)
                if checkpoint is not None:
                    _compare(checkpoint, self._chain.tree.root())
                    self._checkpoints += 1
                self._save_if_due()
                if progress is not None:
                    progress(self._chain.next_seq)
        if self._chain.next_seq != end:
            raise Incomplete("blocks of the journal", expected=end, found=self._chain.next_seq)

    def _export(self, end: int) -> AsyncGenerator[bytes, None]:
        return self._ledger.export(self._chain.next_seq, end, consistency=self._consistency)

    def _opened(self, note: str) -> Checkpoint | None:
        """Parse the checkpoint in a signed note; return None if no known log key signed it.

        Such a note proves nothing; it may predate the reset of a lost log key. Raises VerificationError.
        """
        try:
            return parse_checkpoint(note, self._log, self._origin)
        except Unsigned:
            return None


class _Signed:
    """Looks up a ledger's signed checkpoints by ascending journal size.

    The node's stored checkpoints are streamed, because a ledger may have one for every second of its life.
    """

    def __init__(
        self,
        kept: AsyncGenerator[KeptCheckpoint, None],
        newest: SignedCheckpoint,
        opened: Callable[[str], Checkpoint | None],
    ) -> None:
        """Prepare to look up checkpoints by journal size, in ascending order.

        `kept` streams the node's stored checkpoints, and `opened` verifies one. `newest` is already verified.
        """
        self._kept = kept
        self.newest = newest
        self._opened = opened
        self.note: str | None = None
        """The text of the checkpoint that the last call of `of_size` found; None if it found none."""
        self._next: KeptCheckpoint | None = KeptCheckpoint(0, "")

    async def of_size(self, size: int) -> Checkpoint | SignedCheckpoint | None:
        """The checkpoint of this size, if there is one. Sizes must ascend. Raises VerificationError."""
        if size == self.newest.size:
            self.note = self.newest.note
            return self.newest
        while self._next is not None and self._next.size < size:
            self._next = await anext(self._kept, None)
        self.note = self._next.note if self._next is not None and self._next.size == size else None
        return None if self.note is None else self._opened(self.note)


def _toggled(digest: bytes, seq: int, line: bytes) -> bytes:
    """Add a block's line to the digest of the journal copy, or take the line out again.

    Unlike a file's hash, this digest can be continued by a later run, and can follow a change of one line.
    """
    return (int.from_bytes(digest) ^ int.from_bytes(sha256(b"%d %b" % (seq, line)).digest())).to_bytes(32)


def _digest_of(lines: Iterable[bytes]) -> bytes:
    digest = bytes(32)
    for seq, line in enumerate(lines):
        digest = _toggled(digest, seq, line)
    return digest


def _compare_digest(size: int, expected: bytes, found: bytes) -> None:
    if found != expected:
        raise Mismatch(
            "journal.ndjson does not match the saved state (--from-start checks the blocks alone); "
            f"digest of the first {size} blocks of the copy",
            expected=expected,
            found=found,
        )


def _compare(signed: Checkpoint | SignedCheckpoint, root: bytes) -> None:
    if signed.root != root:
        raise Mismatch(f"root of {signed.size} blocks", expected=signed.root, found=root)
