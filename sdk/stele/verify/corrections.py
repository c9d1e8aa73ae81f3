"""Time corrections: blocks that set a ledger's time back to the present.

Earlier blocks with a later time count as committed at the correction's time. Every later seal names all
corrections, so a proof, which contains a seal, cannot hide one.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias

from msgspec import UnsetType

from stele.verify import shape
from stele.verify.errors import BrokenChain, Malformed, Mismatch

Corrections: TypeAlias = tuple[tuple[int, str], ...]
"""The (block number, new time) of each block that set the ledger's clock back. Both ascend."""


def named_corrections(header: shape.Header, what: str) -> Corrections:
    """Validate and return the clock corrections that a block's header lists. Raises Malformed."""
    if isinstance(header.corrections, UnsetType):
        return ()
    if header.kind != "seal":
        raise Malformed(f"{what}: corrections belong to a seal only")
    before = (0, "")
    for seq, at in header.corrections:
        shape.check_time(at, f"{what}: corrections")
        if not (before[0] < seq < header.seq and before[1] < at):
            raise Malformed(f"{what}: corrections must ascend, and stand before the seal")
        before = seq, at
    if not header.corrections:
        raise Malformed(f"{what}: corrections without any")
    return tuple(header.corrections)


def after(corrections: Corrections, block: shape.Block, last_at: str) -> Corrections:
    """Return the list of clock corrections as of `block`; unchanged unless `block` corrects the clock.

    `last_at` is the previous block's time, or "" if unknown. Raises VerificationError for a bad correction.
    """
    header, correction = block.header, block.info.correction
    if (header.kind == "correction") != isinstance(correction, shape.Correction):
        raise Malformed(
            f"block {header.seq}: a correction belongs to the information of its own kind of block"
        )
    if not isinstance(correction, shape.Correction):
        return corrections
    if header.revision_count:
        raise Mismatch(
            f"block {header.seq}: revisions of a correction", expected=0, found=header.revision_count
        )
    if not correction.reason:
        raise Malformed(f"block {header.seq}: a correction without reason")
    if last_at and correction.previous_at != last_at:
        raise BrokenChain(f"block {header.seq}: previous_at", expected=last_at, found=correction.previous_at)
    return (*(each for each in corrections if each[1] < header.at), (header.seq, header.at))


def was_committed_by(corrections: Sequence[tuple[int, str]], seq: int, at: str, moment: str) -> bool:
    """Whether block `seq` counts as committed at or before `moment`.

    `at` is the time in its header.
    """
    return at <= moment or any(seq < corrected and then <= moment for corrected, then in corrections)
