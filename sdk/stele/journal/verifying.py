"""Verify a whole journal, in its cluster or in an exported file."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from itertools import islice, zip_longest

import msgspec

from stele.client import BlockingLedger, SignedCheckpoint, TrustPolicy
from stele.client.journal.export import ExportHead
from stele.client.times import is_future
from stele.client.trust.policy import parse_key
from stele.common.errors import InputError
from stele.common.observer import LOGGING, Meter, Observer
from stele.common.temporary_database import TemporaryFileFailed
from stele.encryption import Identities
from stele.journal.index_workers import IndexWorkers
from stele.journal.spilled_store import spilled_store
from stele.load.sources import Source, opened
from stele.verify.chain import settling
from stele.verify.contents import rereading
from stele.verify.errors import Incomplete, OtherKeys, checking
from stele.verify.export import ExportReport, ExportVerifier, verify_export
from stele.verify.limits import EXPORT_LINE_SIZE_BYTES_MAX
from stele.verify.policy import TrustPolicy as Policy

_BATCH_SIZE_BYTES = 1 << 20
_OTHER_KEYS = (
    "A key rotation, a recovery or a move has this effect. An export needs the policy that was current in "
    "its cluster when it was made, unless those keys were stolen. Former keys in a later policy do not count"
)

OnBlock = Callable[[bytes], None]
"""Callback for each block's JSON line. Do not trust the blocks until the whole journal has been verified."""


def present_checkpoint(ledger: BlockingLedger) -> SignedCheckpoint:
    """The newest checkpoint, once it covers all acknowledged writes. Raises Unavailable without a seal."""
    size, checkpoint = ledger.info().size, ledger.checkpoint()
    if checkpoint.size >= size:
        return checkpoint
    ledger.block(size - 1, verify=True)  # Its proof waits for a seal.
    return ledger.checkpoint()


def verify_journal(
    journal: BlockingLedger, *, observer: Observer = LOGGING, cores: int = 1, on_block: OnBlock | None = None
) -> ExportReport:
    """Verify all blocks of a ledger, and the erasures committed while they are read.

    With several `cores`, child processes recompute large provable indexes. Raises VerificationFailed,
    VerificationError.
    """
    with checking(f"the cluster's journal of {journal.name!r}"), IndexWorkers(cores) as workers:
        return _verified(journal, observer, workers, on_block)


def _verified(
    journal: BlockingLedger, observer: Observer, workers: IndexWorkers, on_block: OnBlock | None
) -> ExportReport:
    checkpoint = present_checkpoint(journal)  # Raises unless it extends the one remembered.
    key = parse_key(journal.verifier_key())  # Read after it, because the checkpoint may update the policy.
    lines = journal.export(0, checkpoint.size)
    first = next(lines, b"")
    head = ExportHead.parse(first)
    verifier = ExportVerifier(
        key,
        store=spilled_store(),
        reread=rereading(journal.export),
        new_replay=workers.new_replay,
        defers_seals=True,
    )
    with observer.progress("verifying", "blocks", total=head.to_seq) as bar, settling(verifier.settle):
        verifier.feed(first)
        for number, line in enumerate(lines, start=1):
            verifier.feed(line)
            if on_block is not None and verifier.unknown is None:
                on_block(line)
            bar.update(number, completed=number)
    report = verifier.finish()
    if (report.size, report.root) != (checkpoint.size, checkpoint.root):
        raise Incomplete("size of the export", expected=checkpoint.size, found=report.size)
    erasures = verifier.check_late(
        journal.check_withheld(report.withheld_places, report.size), journal.export
    )
    # An erasure that is dated in the future may have ended a retention early.
    late = sum(len(contents) for block, contents in erasures if not is_future(block.header.at))
    signed_by = journal.trusted_signers(checkpoint.note)
    return replace(report, withheld=report.withheld - late, erased=report.erased + late, signed_by=signed_by)


class VerifiedExport:
    """A verified export file. `report` is the result of the verification.

    Keeps a 32-byte digest for each MiB of the file, so that later reads detect any change.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        trust: TrustPolicy | Policy | None,
        *,
        observer: Observer = LOGGING,
        cores: int = 1,
        identities: Identities | Iterable[str | os.PathLike[str]] | None = None,
        on_block: OnBlock | None = None,
    ) -> None:
        """Read and verify the export file at `path`.

        Without `trust`, only internal consistency is checked. Raises InputError, VerificationError.

        With several `cores`, child processes recompute large provable indexes. An encrypted file needs
        `identities`: the paths of identity files.
        """
        self.path = os.fspath(path)
        self._identities = Identities.read(identities or ())
        self._digests: list[bytes] = []
        with (
            self.open() as source,
            observer.progress("verifying", "blocks", total=source.size_bytes) as bar,
            _checking_export(self.path),
            IndexWorkers(cores) as workers,
        ):
            self.report = verify_export(
                _observed(self._recorded(source, bar), on_block),
                trust,
                store=spilled_store(),
                reread=self._blocks if source.rewindable else None,
                new_replay=workers.new_replay,
            )

    def open(self) -> AbstractContextManager[Source]:
        """The file, decrypted and decompressed as it is read. Raises InputError."""
        return opened(self.path, identities=self._identities)

    def _blocks(self, from_seq: int, to_seq: int) -> Iterator[bytes]:
        with self.open() as source:
            yield from islice(journal_lines(source), from_seq + 1, to_seq + 1)

    def _recorded(self, source: Source, bar: Meter) -> Iterator[bytes]:
        for batch in _batches(journal_lines(source, bar)):
            self._digests.append(_digest(batch))
            yield from batch

    def reread(self, source: Source) -> Iterator[bytes]:
        """Yield the file's lines again. Raises InputError rather than yield a line that has changed."""
        for batch, digest in zip_longest(_batches(journal_lines(source)), self._digests):
            if batch is None or _digest(batch) != digest:
                raise InputError(f"{self.path} has changed since it was verified: repeat the command")
            yield from batch


def _observed(lines: Iterable[bytes], on_block: OnBlock | None) -> Iterator[bytes]:
    for number, line in enumerate(lines):
        yield line
        if number and on_block is not None:
            on_block(line)


@contextmanager
def _checking_export(path: str) -> Iterator[None]:
    try:
        with checking(f"the export {path}"):
            yield
    except TemporaryFileFailed as error:  # `opened` would report it as an error of the export.
        raise InputError(str(error)) from error
    except OtherKeys as error:
        error.likely_cause = error.likely_cause.replace(OtherKeys.likely_cause, _OTHER_KEYS)
        raise


def _digest(batch: list[bytes]) -> bytes:
    return hashlib.sha256(b"\n".join(batch)).digest()


def _batches(lines: Iterable[bytes]) -> Iterator[list[bytes]]:
    batch: list[bytes] = []
    size_bytes = 0
    for line in lines:
        batch.append(line)
        size_bytes += len(line) + 1
        if size_bytes >= _BATCH_SIZE_BYTES:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch


def journal_lines(source: Source, bar: Meter | None = None) -> Iterator[bytes]:
    """The lines of an export, beginning with its head.

    Raises InputError for other files.
    """
    number = -1
    stream = source.begin()
    # One byte more than the verifier's limit, so that it detects a line that is too long.
    while line := stream.readline(EXPORT_LINE_SIZE_BYTES_MAX + 2):
        if not line.strip():
            continue
        number += 1
        if number == 0:
            _check_head(line, source.name)
        yield line.removesuffix(b"\n")
        if bar is not None:
            bar.update(number, completed=source.position_bytes())
    if number < 0:
        raise InputError(f"{source.name} is empty")


def _check_head(line: bytes, name: str) -> None:
    """Raises InputError if the line is not the head of an export."""
    try:
        head = msgspec.json.decode(line)
    except (msgspec.DecodeError, RecursionError):
        head = None
    if not isinstance(head, dict) or head.get("export") != 1:
        raise InputError(f"{name} is not an export that this version reads: see stele export")
