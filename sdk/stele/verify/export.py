"""Verify an exported journal, offline and in one pass."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

import msgspec

from stele.format.canonical import parse_object
from stele.format.errors import FormatError
from stele.format.names import check_ledger_name
from stele.format.structures import work_out_structures
from stele.verify import shape
from stele.verify.chain import Chain, settling
from stele.verify.checkpoint import Checkpoint, Trust, parse_checkpoint, policy_of
from stele.verify.contents import Reread, rereading
from stele.verify.corrections import Corrections
from stele.verify.errors import (
    Incomplete,
    Malformed,
    Mismatch,
    NewerFormat,
    UnknownForm,
    Unprovable,
    VerificationError,
)
from stele.verify.index_replay import NewReplay, NewRows
from stele.verify.index_roots import NO_ROOTS, RootCounts
from stele.verify.limits import EXPORT_START_SIZE_BYTES_MAX, PROGRESS_EVERY_BLOCKS
from stele.verify.merkle import TreeBuilder
from stele.verify.newer import OpaqueBlock
from stele.verify.note import VerifierKey, open_note
from stele.verify.origin import Origin
from stele.verify.policy import TrustPolicy
from stele.verify.replaced_puts import ReplacedPuts
from stele.verify.store import Store
from stele.verify.withheld import LateErasure, WithheldPlaces

_LEDGER_ID_SIZE_BYTES = 16
_start_decoder = msgspec.json.Decoder(shape.ExportStart)
_block_decoder = msgspec.json.Decoder(shape.Block)
_opaque_decoder = msgspec.json.Decoder(OpaqueBlock)


@dataclass(frozen=True, slots=True)
class ExportReport:
    """The result of verifying an export.

    `root` is the tree root over all its blocks, None for an export that does not begin at block 0.
    `checkpoint` is the signed one it was checked against, None without a key; `signed_by` names the trusted
    keys that signed it.
    `erased` revisions are shown without content. Of those, `erasures_beyond` name an erasure block after the
    last exported one, which is allowed only in an export that ends early. `withheld` revisions have no
    content and no erasure: the exporter was not allowed to read it, it was erased after the last block, or it
    was destroyed. The export does not show which; `Ledger.check_withheld` takes `withheld_places` to ask.
    `unsigned_releases` counts released holds whose signatures earlier versions did not record.
    `keys` counts documents ever written, None without the history check. `state_root` is that of the newest
    of its `seals`; `state_checked` says whether all were recomputed. Times are those of the blocks.
    `corrections` are the blocks that have set the time back. `early_erasures` are the erasure blocks that
    were inside a retention by the corrected time. `index_roots` counts the roots of provable indexes, which
    are checked only with `state_checked`. `unkept_contexts` counts contexts that were erased while a hold or
    retention kept their transaction, as version 0.2.0 allowed.
    """

    ledger: str
    name: str
    first_seq: int
    blocks: int
    revisions: int
    erased: int
    erasures_beyond: int
    withheld: int
    unsigned_releases: int
    keys: int | None
    seals: int
    state_root: bytes | None
    state_checked: bool
    size: int
    root: bytes | None
    first_at: str
    last_at: str
    checkpoint: Checkpoint | None
    signed_by: tuple[str, ...]
    corrections: Corrections = ()
    early_erasures: tuple[int, ...] = ()
    withheld_places: WithheldPlaces = field(default_factory=WithheldPlaces, compare=False, repr=False)
    index_roots: RootCounts = NO_ROOTS
    unkept_contexts: int = 0


def verify_export(
    lines: Iterable[bytes],
    trust: Trust | None,
    *,
    ledger_id: str | None = None,
    history: bool = True,
    replaced: ReplacedPuts | None = None,
    reread: Reread | None = None,
    new_rows: NewRows = dict,
    new_replay: NewReplay | None = None,
    store: Store | None = None,
    progress: Callable[[int, int], None] | None = None,
) -> ExportReport:
    """Verify an export, given its lines in order.

    `progress` is called with blocks done and blocks in total, every 1000 blocks and at the end. The other
    arguments are those of `ExportVerifier`; a list of lines needs no `reread`. Raises VerificationError.
    """
    if reread is None and isinstance(lines, Sequence):
        reread = rereading(lambda from_seq, to_seq: lines[from_seq : to_seq + 1])
    verifier = ExportVerifier(
        trust,
        ledger_id=ledger_id,
        history=history,
        replaced=replaced,
        reread=reread,
        new_rows=new_rows,
        new_replay=new_replay,
        store=store,
        defers_seals=True,
    )
    with settling(verifier.settle):
        for line in lines:
            verifier.feed(line)
            done = verifier.blocks_done
            if progress and done and (done % PROGRESS_EVERY_BLOCKS == 0 or done == verifier.blocks):
                progress(done, verifier.blocks)
    return verifier.finish()


class ExportVerifier:
    """Verifies an export line by line: call `feed` for each, then `finish`.

    With `trust` (the ledger's log key, or a policy that contains it) the export must be complete, and all of
    it is checked against its signed checkpoint. With None only its inner consistency is checked, which shows
    damage but not forgery. `ledger_id` (32 hex digits) is the ledger expected, if known.

    Memory grows with the journal, unless `store` is a new `stele.journal.spilled_store.spilled_store()`,
    which keeps what exceeds its budget in a temporary file. Likewise, the trees of
    provable indexes are in memory unless `new_rows` is `stele.journal.spilled_rows.SpilledRows`, or
    `new_replay` keeps them elsewhere (`stele.journal.index_workers`).

    No contents are kept. If a table gets a provable index after its first document, `reread` supplies the
    earlier blocks again. Without it, the roots that cover them are counted as not recomputed.

    With `defers_seals`, the state roots of all seals are checked together, which is faster. A wrong one may
    then be reported only with a later line, or by `finish`.
    """

    def __init__(
        self,
        trust: Trust | None,
        *,
        ledger_id: str | None = None,
        history: bool = True,
        replaced: ReplacedPuts | None = None,
        reread: Reread | None = None,
        new_rows: NewRows = dict,
        new_replay: NewReplay | None = None,
        store: Store | None = None,
        defers_seals: bool = False,
    ) -> None:
        self._trust = trust if trust is None or isinstance(trust, VerifierKey) else policy_of(trust)
        self._ledger_id = ledger_id
        self._keeps_history = history
        self._replaced = replaced
        self._reread = reread
        self._new_rows = new_rows
        self._new_replay = new_replay
        self._store = store
        self._defers_seals = defers_seals
        self._begun: tuple[shape.ExportStart, Chain, Checkpoint | None] | None = None
        self.unknown: UnknownForm | None = None
        """The first unknown record. Only hashes are checked from there on, and `finish` raises an error."""

    @property
    def blocks(self) -> int:
        """The number of blocks that the export states; 0 before its first line."""
        if self._begun is None:
            return 0
        start, _, _ = self._begun
        return start.to - start.from_

    @property
    def blocks_done(self) -> int:
        """The number of blocks checked so far."""
        if self._begun is None:
            return 0
        start, chain, _ = self._begun
        return chain.next_seq - start.from_

    def reads_contents(self, table_id: str) -> bool:
        """Whether a check of a table's next revisions needs more of their contents than the hashes."""
        return self._begun is None or self._begun[1].reads_contents(table_id)

    def root(self) -> bytes:
        """The root of the blocks checked so far, for an export that begins at block 0."""
        return TreeBuilder().root() if self._begun is None else self._begun[1].tree.root()

    def feed(self, line: bytes) -> None:
        """Check the next line. Raises VerificationError."""
        if self._begun is None:
            start = _parse_start(line, self._ledger_id)
            signed = None if self._trust is None else _signed_checkpoint(start, self._trust)
            chain = Chain(
                start.ledger,
                start.name,
                first_seq=start.from_,
                history=self._keeps_history,
                replaced=self._replaced,
                reread=self._reread,
                new_rows=self._new_rows,
                new_replay=self._new_replay,
                store=self._store,
                defers_seals=self._defers_seals,
            )
            self._begun = start, chain, signed
            return
        start, chain, _ = self._begun
        if chain.next_seq == start.to:
            self.settle()
            raise Malformed(f"the export continues after its last block, {start.to - 1}")
        if self.unknown is None:
            try:
                chain.append(line)
                return
            except UnknownForm as error:
                self.unknown = error
        try:
            block = shape.decode(_opaque_decoder, line, "block")
            chain.append_hash(block.hash(), block.header.get("prev"))
        except VerificationError as error:
            raise Malformed(f"{self.unknown}; block {chain.next_seq}: {error}") from None

    def settle(self) -> None:
        """Check the seals that `defers_seals` has left so far, as `finish` does. Raises Mismatch."""
        if self._begun is not None:
            self._begun[1].settle()

    def finish(self) -> ExportReport:
        """Check that nothing is missing, and return the result. Raises VerificationError."""
        if self._begun is None:
            raise Incomplete("the export is empty")
        start, chain, signed = self._begun
        self.settle()
        if self.blocks_done < self.blocks:
            raise Incomplete("blocks of the export", expected=self.blocks, found=self.blocks_done)
        if start.to == start.size and chain.erasures.awaited and self.unknown is None:
            seq, table, key, versions = chain.erasures.awaited_claims()[0]
            raise Incomplete(
                f"the export lacks erasures that its revisions name: version {versions[0]} of {key!r} in "
                f"{table} is shown as erased by block {seq}, but the last block is {start.size - 1}",
                expected=0,
                found=chain.erasures.awaited,
            )
        root = chain.tree.root() if start.from_ == 0 else None
        if signed is not None and root != signed.root:
            raise Mismatch("root of the journal", expected=signed.root, found=root)
        if self.unknown is not None:
            raise NewerFormat(self.unknown.what)
        signed_by = () if self._trust is None else _signers(start.checkpoint or "", self._trust)
        return _report(start, chain, root, signed, signed_by)

    def check_late(
        self, late: Sequence[LateErasure], export: Callable[[int, int], Iterable[bytes]]
    ) -> list[tuple[shape.Block, list[int]]]:
        """Verify erasures that happened after the export's last block. Call it once, after `finish`.

        Holds and retentions may have changed since, so the chain is continued up to the last erasure, with
        the lines of `export(from_seq, to_seq)`. Returns pairs of (erasure block, numbers of the blocks in
        `late` whose contents it erased). Raises VerificationError.
        """
        if self._begun is None or not late:
            return []
        _, chain, _ = self._begun
        contents: dict[int, list[int]] = {}
        for each in late:
            contents.setdefault(each.erased_by, []).append(each.seq)
        hashes = {each.erased_by: each.block_hash for each in late}
        end = max(hashes) + 1
        found = []
        with settling(chain.settle):
            for line in rereading(export)(chain.next_seq, end):
                seq = chain.next_seq
                chain.append(line)
                if seq in hashes:
                    # Each block names the hash of the one before, so this also proves the blocks in between.
                    if chain.previous != hashes[seq]:
                        raise Mismatch(f"hash of block {seq}", expected=hashes[seq], found=chain.previous)
                    found.append((_block_decoder.decode(line), contents[seq]))
        if chain.next_seq != end:
            raise Incomplete("blocks up to the last erasure", expected=end, found=chain.next_seq)
        return found


def _parse_start(line: bytes, ledger_id: str | None) -> shape.ExportStart:
    if len(line) > EXPORT_START_SIZE_BYTES_MAX:
        raise Malformed("first line: bytes", expected=f"<= {EXPORT_START_SIZE_BYTES_MAX}", found=len(line))
    start = shape.decode(_start_decoder, line, "first line")
    shape.decode_hex(start.ledger, _LEDGER_ID_SIZE_BYTES, "first line: ledger")
    try:
        parse_object(line, EXPORT_START_SIZE_BYTES_MAX)  # Refuses repeated members.
        check_ledger_name(start.name)
    except FormatError as error:
        raise Malformed(f"first line: {error}") from None
    if not start.from_ <= start.to <= start.size:
        found = f"{start.from_}, {start.to}, {start.size}"
        raise Malformed("first line: blocks", expected="from <= to <= size", found=found)
    if ledger_id is not None and start.ledger != ledger_id:
        raise Mismatch("ledger of the export", expected=ledger_id, found=start.ledger)
    return start


def _signed_checkpoint(start: shape.ExportStart, trust: VerifierKey | TrustPolicy) -> Checkpoint:
    """Verify the checkpoint in an export's first line."""
    if (start.from_, start.to) != (0, start.size):
        raise Unprovable(
            "only a whole export can be proved; its blocks",
            expected=f"0 to {start.size}",
            found=f"{start.from_} to {start.to}",
        )
    if start.checkpoint is None:
        raise Unprovable("the export carries no checkpoint")
    if isinstance(
        trust, TrustPolicy
    ):  # Includes the logs of other ledgers of the cluster, which share its key.
        trust = trust.for_origin(start.checkpoint.partition("\n")[0])
    checkpoint = parse_checkpoint(start.checkpoint, trust)
    if checkpoint.size != start.size:
        raise Mismatch("size of the checkpoint", expected=start.size, found=checkpoint.size)
    # A cluster signs all its ledgers with one key; the origin, "<cluster>/<ledger name>", tells them apart.
    origin = Origin.parse(checkpoint.origin)
    if origin.ledger != start.name or origin.ledger_id not in (None, start.ledger):
        raise Mismatch("ledger name in the checkpoint", expected=start.name, found=checkpoint.origin)
    return checkpoint


def _signers(note: str, trust: VerifierKey | TrustPolicy) -> tuple[str, ...]:
    keys = trust.for_origin(note.partition("\n")[0]).keys if isinstance(trust, TrustPolicy) else [trust]
    return open_note(note, keys).verified_names


def _report(
    start: shape.ExportStart,
    chain: Chain,
    root: bytes | None,
    checkpoint: Checkpoint | None,
    signed_by: tuple[str, ...],
) -> ExportReport:
    return ExportReport(
        ledger=start.ledger,
        name=start.name,
        first_seq=start.from_,
        blocks=start.to - start.from_,
        revisions=chain.revisions,
        erased=chain.erasures.erased,
        erasures_beyond=chain.erasures.awaited,
        withheld=chain.withheld,
        unkept_contexts=chain.lifetimes.unkept_contexts,
        unsigned_releases=chain.approvals.unsigned_releases,
        keys=None if chain.history is None else chain.history.keys,
        seals=chain.seals,
        state_root=chain.state_root,
        state_checked=chain.state is not None,
        size=start.size,
        root=root,
        first_at=chain.first_at,
        last_at=chain.last_at,
        checkpoint=checkpoint,
        signed_by=signed_by,
        corrections=chain.corrections,
        early_erasures=chain.early_erasures,
        withheld_places=chain.withheld_places,
        index_roots=chain.index_roots,
    )


work_out_structures("stele")  # The package has prepared only those of receipts.
