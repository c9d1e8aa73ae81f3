"""Checks the stored roots of a store's journals against trust policies."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Literal, NamedTuple

import msgspec

from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.restore.verifier import lines_of
from stele.format.block import parse_header
from stele.verify.checkpoint import Checkpoint, parse_checkpoint, parse_checkpoint_text
from stele.verify.errors import Mismatch, NewerFormat, Unsigned, VerificationError
from stele.verify.limits import KEY_BLOCKS_MAX
from stele.verify.note import ED25519, VerifierKey
from stele.verify.origin import Origin
from stele.verify.policy import NO_QUORUM, TrustPolicy
from stele.verify.succession import KeyReplay, carry_over
from storage.store import LedgerInfo, Store

SIGNING_DELAY_US = 30_000_000
"""After this time, a seal (a block that records the state root) should have a cosigned checkpoint."""

_CAUSES = (
    "The backup may be forged or of another cluster. It may also be from before a key rotation, or from the "
    "other side of a recovery: then add the policy of the backup's time with another --policy"
)


class LedgerCheck(msgspec.Struct, kw_only=True):
    """The result of verifying one ledger's journal.

    A checkpoint that satisfies a policy covers the first `signed_blocks`, the last of which has the time
    `signed_until`. The later `unsigned_blocks` are checked only for consistency. The result `unchecked` means
    that no block can be signed yet. `note` says why a ledger is not verified.
    """

    ledger: str
    result: Literal["verified", "unchecked", "failed"]
    signed_blocks: int = 0
    unsigned_blocks: int
    signed_until: str | None = None
    note: str | None = None


class _Trust(NamedTuple):
    """A trust policy, and further log keys (`logs`) that its cluster is proved to have used."""

    policy: TrustPolicy
    logs: tuple[VerifierKey, ...] = ()

    def for_origin(self, origin: str) -> TrustPolicy:
        """The trust policy for one ledger, extended to trust its cluster's signing keys from `self.logs`.

        Raises as `TrustPolicy.for_origin`.
        """
        policy, cluster = self.policy.for_origin(origin), Origin.parse(origin).cluster
        linked = [key for key in self.logs if Origin.parse(key.name).cluster == cluster]
        logs = [*policy.logs, *(VerifierKey(origin, ED25519, key.public_key) for key in linked)]
        return replace(policy, logs=tuple(dict.fromkeys(logs)))


def named_ledgers(policies: Sequence[TrustPolicy]) -> set[str]:
    """The names of the ledgers that the policies were made for. A policy also covers its whole cluster."""
    return {Origin.parse(key.name).ledger for policy in policies for key in policy.logs}


class StoredJournals:
    """The journals of a store that was copied at `copied_at_us`, in microseconds since the epoch.

    With `is_vouched`, the log key has signed all blocks, so old blocks without a checkpoint only get a note.
    """

    def __init__(
        self, store: Store, policies: Sequence[TrustPolicy], copied_at_us: int, *, is_vouched: bool = False
    ) -> None:
        self._is_vouched = is_vouched
        self._store = store
        self._settled_at_us = copied_at_us - SIGNING_DELAY_US
        self._required = {SYSTEM_LEDGER, *named_ledgers(policies)}
        self.signed: dict[str, tuple[int, bytes]] = {}
        """The sizes and roots that `check` has accepted, by ledger."""
        self._trusts = [*map(_Trust, policies), *self._successors(policies)]

    def check(self, info: LedgerInfo) -> LedgerCheck:
        """Check one journal's root, but not its blocks. Raises NewerFormat, StorageError and OSError."""
        try:
            signed, refusal = self._newest_signed(info)
            if signed is not None:
                self._compare_root(info, signed)
        except NewerFormat:
            raise
        except (VerificationError, UnicodeDecodeError) as error:
            return LedgerCheck(ledger=info.name, result="failed", unsigned_blocks=info.size, note=str(error))
        if info.importing and signed is not None:
            # No retention or hold keeps such a ledger from being deleted, and no signature covers this mark.
            signed, refusal = None, "it is marked as an unfinished import, although it has been signed"
        if signed is None:
            return self._without_signature(info, refusal)
        note = None
        if self._has_old_seal(info, signed.size):
            note = (
                f"the blocks from {signed.size} on were sealed well before the backup, but {refusal}. After "
                "a recovery, add the new policy with another --policy. Otherwise a cosigner was down, or the "
                "blocks are forged"
            )
        return LedgerCheck(
            ledger=info.name,
            result="verified" if note is None or self._is_vouched else "failed",
            signed_blocks=signed.size,
            unsigned_blocks=info.size - signed.size,
            signed_until=parse_header(self._store.journal(info.name).header(signed.size - 1)).at,
            note=note,
        )

    def _compare_root(self, info: LedgerInfo, signed: Checkpoint) -> None:
        root = self._store.journal(info.name).root(signed.size) if 0 < signed.size <= info.size else None
        if root != signed.root:
            raise Mismatch(f"root of the first {signed.size} blocks", expected=signed.root, found=root)
        self.signed[info.name] = signed.size, signed.root

    def _without_signature(self, info: LedgerInfo, refusal: str) -> LedgerCheck:
        """The result for an unsigned ledger: unchecked if it is new or being imported, otherwise failed.

        A forger can make any ledger look new, so a ledger that a policy names is never excused.
        """
        check = partial(LedgerCheck, ledger=info.name, unsigned_blocks=info.size)
        excuse: str | None
        if info.importing:
            excuse = "its import is unfinished, and replicas sign it only afterwards"
        elif not self._has_old_seal(info, 0):
            excuse = "it is new, and the replicas had not signed it yet"
        else:
            excuse = refusal if self._is_vouched else None
        if excuse is None or info.name in self._required:
            return check(result="failed", note=f"{refusal}. {_CAUSES}")
        return check(result="unchecked", note=excuse)

    def _has_old_seal(self, info: LedgerInfo, after_size: int) -> bool:
        sealed = self._store.seal_at_or_after(info.name, after_size + 1)
        journal = self._store.journal(info.name)
        return (
            sealed is not None and parse_header(journal.header(sealed.seal_seq)).at_us < self._settled_at_us
        )

    def _successors(self, policies: Sequence[TrustPolicy]) -> Iterator[_Trust]:
        """Yield the policies, updated for the key rotations that $system records.

        As in a client, a rotation counts only if the policy's own quorum has cosigned it.
        """
        info = self._store.ledger(SYSTEM_LEDGER)
        if info is None:
            return
        replay = KeyReplay(info.id.hex())
        # Without a successor, fewer checkpoints are accepted. `check` reports what is wrong with $system.
        with suppress(VerificationError, UnicodeDecodeError):
            for line in lines_of(self._store.journal(info.name), 0, info.size):
                replay.feed(line)
            notes = [
                *replay.notes,
                *islice(self._store.checkpoints.newest_first(info.number), KEY_BLOCKS_MAX),
            ]
            for policy in policies:
                if (found := carry_over(policy, replay.standings, notes)) is not None:
                    # A former log key may be stolen, so it counts only beside cosignatures.
                    yield _Trust(found.policy, () if policy.quorum == NO_QUORUM else found.logs)

    def _newest_signed(self, info: LedgerInfo) -> tuple[Checkpoint | None, str]:
        """The newest checkpoint that satisfies a policy, and why no later one does.

        Raises VerificationError for a checkpoint that is invalid under any policy.
        """
        refusal = None
        for note in self._store.checkpoints.newest_first(info.number):
            origin = parse_checkpoint_text(note.partition("\n\n")[0] + "\n").origin
            named = Origin.parse(origin)
            if named.ledger != info.name or named.ledger_id not in (None, info.id.hex()):
                raise Mismatch("ledger in a checkpoint", expected=info.name, found=origin)
            reasons = []
            for trust in self._trusts:
                try:
                    checkpoint = parse_checkpoint(note, trust.for_origin(origin))
                except (Unsigned, Mismatch) as error:
                    reasons.append(VerificationError.__str__(error))  # Without the advice for clients.
                else:
                    return checkpoint, refusal or "no later checkpoint is stored"
            refusal = refusal or f"no checkpoint satisfies a policy ({reasons[-1]})"
        return None, refusal or "no checkpoint is stored"
