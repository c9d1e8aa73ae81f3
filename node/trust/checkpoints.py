"""Checkpoints, signed with the log's key, and their cosignatures."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import NamedTuple

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node import limits
from node.trust.hardware import sign_with
from node.trust.keys.own_keys import LogKeys
from node.trust.quorum import CosignerQuorum
from stele.format.note import SigningKey, checkpoint_text
from stele.hardware import HardwareKeyError
from stele.verify.errors import VerificationError
from stele.verify.key_history import KeyHistory
from stele.verify.note import ED25519, VerifierKey, open_note
from storage.errors import InvariantBroken, LedgerUnknown
from storage.journal.checkpoints import Cosignature
from storage.limits import LEDGERS_MAX
from storage.rows import Sealed
from storage.store import LedgerInfo, Store


class LogKeyMissing(Exception):
    """This node cannot sign for the log.

    Its file lacks the log's current key, or the key's hardware does not sign.
    """


class Demand(NamedTuple):
    """The cosignatures that a checkpoint needs: a number of replicas, and optionally a quorum of keys."""

    replicas: int
    quorum: CosignerQuorum | None = None


NO_DEMAND = Demand(0)


class Tree(NamedTuple):
    """What a checkpoint states: the root of a ledger's journal right after a seal."""

    info: LedgerInfo
    origin: str
    size: int
    root: bytes

    @property
    def text(self) -> str:
        return checkpoint_text(self.origin, self.size, self.root)


_Signed = dict[tuple[bytes, int], tuple[Ed25519PrivateKey, ...]]
"""By ledger id and size of a tree: the keys that signed its checkpoint."""

_SIGNED_REMEMBERED_MAX = 2 * LEDGERS_MAX


class Checkpoints:
    """Signs checkpoints with the log's key, and stores all of them.

    A checkpoint's origin is "<cluster>/<ledger>", which is also the name of its key: each ledger has its own
    verifier key for the same private key. A ledger with the name of a deleted one is another log, with the
    origin "<cluster>/<ledger>.<id>", so that there are never two roots for one size of one origin.
    """

    def __init__(
        self, store: Store, cluster: str, log_keys: LogKeys, key_history: Callable[[], KeyHistory]
    ) -> None:
        self._store = store
        self._cluster = cluster
        self._log_keys = log_keys
        self._key_history = key_history
        self._origins: dict[tuple[str, bytes], str] = {}
        """Cached checkpoint origin lines, by ledger name and id so that no ledger gets another's."""
        # Recent checkpoints that are on disk. Several of a ledger can wait for cosignatures at once.
        self._signed: _Signed = {}
        # Ledger number and size of checkpoints that may not be on disk yet. They are not served.
        self._on_the_way: set[tuple[int, int]] = set()
        # A reader and the cosigning task want the same checkpoint at once, and share its sync.
        self._signing = asyncio.Lock()
        self._last_read: tuple[object, list[Cosignature]] = None, []

    def origin(self, info: LedgerInfo) -> str:
        origin = self._origins.get((info.name, info.id))
        if origin is None:
            if len(self._origins) > 2 * LEDGERS_MAX:
                # Most of these ledgers were deleted. It is only a cache.
                self._origins.clear()
            origin = f"{self._cluster}/{info.name}"
            if self._store.checkpoints.name_was_used(info.name):
                origin += f".{info.id.hex()}"
            self._origins[info.name, info.id] = origin
        return origin

    def verifier_key(self, ledger: str) -> str:
        """The verifier key for this ledger. Raises LedgerUnknown, LogKeyMissing."""
        return self._signers(self.origin(self._info(ledger)))[0].verifier_key()

    def tree(self, info: LedgerInfo, size: int) -> Tree:
        """The tree of the journal's first `size` blocks, with its root recomputed.

        Raises BlockUnknown.
        """
        return Tree(info, self.origin(info), size, self._store.journal(info.name).root(size))

    async def sign(self, trees: Sequence[Tree]) -> None:
        """Sign trees with the log's key, and sync the checkpoints to disk.

        Signatures that exist are skipped. Awaits nothing but keys in hardware. Raises LogKeyMissing, and
        InvariantBroken if another root was signed for the same size before: the journal on this disk has then
        changed.
        """
        made, signed = await self._sign_unstored(trees)
        if made:
            self._store.checkpoints.keep(made)
        self._remember(signed)

    async def sign_beside(self, trees: Sequence[Tree], sync: Callable[[], Awaitable[None]]) -> None:
        """Sign and store checkpoints without blocking the event loop.

        `sync` waits until writes are on disk. Raises as `sign` does.
        """
        async with self._signing:
            made, signed = await self._sign_unstored(trees)
            if made:
                places = {(number, size) for number, size, _ in made}
                self._on_the_way |= places
                self._store.checkpoints.keep(made, sync=False)
                await sync()
                self._on_the_way -= places
            self._remember(signed)

    def _remember(self, signed: _Signed) -> None:
        if len(self._signed) >= _SIGNED_REMEMBERED_MAX:
            self._signed.clear()
        self._signed.update(signed)

    def _is_signed(self, ledger_id: bytes, size: int) -> bool:
        """Whether this checkpoint is known to be on disk, signed by all the keys that are in use now."""
        return self._signed.get((ledger_id, size)) == self._log_keys.in_use(self._key_history())

    async def _sign_unstored(self, trees: Sequence[Tree]) -> tuple[list[tuple[int, int, str]], _Signed]:
        """Sign checkpoints for `trees`, without storing them. Raises as `sign` does.

        Returns a list of (ledger number, size, signed checkpoint) to store, and {(ledger id, size): keys}
        to add to `_signed` afterwards.
        """
        made: list[tuple[int, int, str]] = []
        signed: _Signed = {}
        for tree in trees:
            if self._is_signed(tree.info.id, tree.size) or not self._exists(tree.info):
                continue
            signers = self._signers(tree.origin)
            self._signatures(tree)  # Check for another root before signing.
            try:
                lines = await sign_with(signers, partial(_lines, signers, tree.text))
            except HardwareKeyError as error:
                raise LogKeyMissing(str(error)) from error
            if not self._exists(tree.info):
                continue  # The ledger was deleted while the token signed.
            note = self._completed(tree, lines)
            if note is not None:
                made.append((tree.info.number, tree.size, note))
            signed[tree.info.id, tree.size] = tuple(signer.private_key for signer in signers)
        return made, signed

    def _completed(self, tree: Tree, made: Sequence[str]) -> str | None:
        """Return the checkpoint of `tree` with the signature lines `made` added.

        Returns None if the stored checkpoint already has all those lines.
        """
        lines = self._signatures(tree)
        missing = [line for line in made if line not in lines]
        if not missing and (tree.info.number, tree.size) not in self._on_the_way:
            return None
        return f"{tree.text}\n{''.join(missing)}{lines}"

    def _signatures(self, tree: Tree) -> str:
        """The signature lines of the stored checkpoint of this tree's size; empty if there is none.

        Raises InvariantBroken if that checkpoint's root hash differs from the tree's.
        """
        note = self._store.checkpoints.note(tree.info.number, tree.size)
        if note is None:
            return ""
        if not note.startswith(f"{tree.text}\n"):
            raise InvariantBroken(
                f"ledger {tree.info.name!r}: the root of {tree.size} blocks is {tree.root.hex()}, but a "
                f"checkpoint that was signed here begins {note[:256]!r}"
            )
        return note[len(tree.text) + 1 :]

    async def of_seal(self, ledger: str, sealed: Sealed) -> str:
        """The signed checkpoint of a seal, with the cosignatures that exist.

        Raises LedgerUnknown, and as `sign` does.
        """
        info = self._info(ledger)
        if not self._is_signed(info.id, sealed.size):
            await self.sign([self.tree(info, sealed.size)])
        return self._with_cosignatures(info.number, sealed.size)

    async def of_seal_beside(self, ledger: str, sealed: Sealed, sync: Callable[[], Awaitable[None]]) -> str:
        """Return a seal's checkpoint, signing it if needed without blocking the event loop.

        `sync` waits until writes are on disk. Raises LedgerReplaced, and as `of_seal` does.
        """
        info = self._info(ledger)
        if (info.id, sealed.size) not in self._signed:
            await self.sign_beside([self.tree(info, sealed.size)], sync)
            self._store.check_identity(ledger, info.id)
        return await self.of_seal(ledger, sealed)

    def check_kept(self, ledger: str, note: str) -> None:
        """Raise InvariantBroken unless a current or former log key signed a stored note.

        Nothing is checked until the journal names a log key. Raises LedgerUnknown.
        """
        info, history = self._info(ledger), self._key_history()
        if history.log is None:
            return
        named = [history.log, *history.former_logs]
        keys = [VerifierKey(self.origin(info), ED25519, key.public_key) for key in named]
        try:
            open_note(note, keys)
        except VerificationError as error:
            raise InvariantBroken(f"ledger {ledger!r}: a stored checkpoint is invalid: {error}") from error

    def cosigned(self, ledger: str, demand: Demand, from_size: int) -> str | None:
        """The newest checkpoint of at least `from_size` with the required cosignatures.

        None if there is none. Raises LedgerUnknown.
        """
        rows = self._store.checkpoints
        number = self._info(ledger).number
        for size, _ in reversed(rows.listed(number, from_size, limits.CHECKPOINTS_LIMIT_MAX)):
            if (number, size) not in self._on_the_way and self._fulfils(number, size, demand):
                return self._with_cosignatures(number, size)
        return None

    def fulfils(self, ledger: str, size: int, demand: Demand) -> bool:
        """Whether the checkpoint of `size` has the required cosignatures.

        Raises LedgerUnknown.
        """
        return self._fulfils(self._info(ledger).number, size, demand)

    def cosigner_ids(self, ledger: str, from_size: int) -> frozenset[bytes]:
        """The ids of the keys that cosigned a checkpoint of `from_size` or more. Raises LedgerUnknown."""
        rows, number = self._store.checkpoints, self._info(ledger).number
        listed = rows.listed(number, from_size, limits.CHECKPOINTS_LIMIT_MAX)
        return frozenset(each.key_id for size, _ in listed for each in rows.cosignatures(number, size))

    def _fulfils(self, number: int, size: int, demand: Demand) -> bool:
        """Whether a checkpoint has the required cosignatures. Outside witnesses do not count as replicas."""
        if demand == NO_DEMAND:
            return True
        found = self._cosignatures(number, size)
        if demand.quorum is not None and not demand.quorum.is_met_by({each.key_id for each in found}):
            return False
        replicas = {key.name for keys in self._key_history().replicas.values() for key in keys}
        return len({each.name for each in found} & replicas) >= demand.replicas

    def listed(self, ledger: str, from_size: int, limit: int) -> list[tuple[int, str]]:
        """The stored checkpoints as (size, note with cosignatures), smallest first."""
        number = self._info(ledger).number
        return [
            (size, self._with_cosignatures(number, size))
            for size, _ in self._store.checkpoints.listed(number, from_size, limit)
            if (number, size) not in self._on_the_way
        ]

    def durable_note(self, number: int, size: int) -> str | None:
        """The checkpoint of a ledger's `size` blocks, without cosignatures; None until it is on disk."""
        return None if (number, size) in self._on_the_way else self._store.checkpoints.note(number, size)

    def _with_cosignatures(self, number: int, size: int) -> str:
        note = self._store.checkpoints.note(number, size) or ""
        return note + "".join(each.line for each in self._cosignatures(number, size))

    def _cosignatures(self, number: int, size: int) -> list[Cosignature]:
        """A checkpoint's cosignatures. The last result is cached until any cosignature is stored."""
        rows = self._store.checkpoints
        stamp = number, size, rows.cosignatures_kept
        if self._last_read[0] != stamp:
            self._last_read = stamp, rows.cosignatures(number, size)
        return self._last_read[1]

    def _signers(self, origin: str) -> list[SigningKey]:
        signers = self._log_keys.signers(origin, self._key_history())
        if not signers:
            raise LogKeyMissing("log_key_file lacks the log's current key, which the journal names")
        return signers

    def _exists(self, info: LedgerInfo) -> bool:
        found = self._store.ledger(info.name)
        return found is not None and found.id == info.id

    def _info(self, ledger: str) -> LedgerInfo:
        info = self._store.ledger(ledger)
        if info is None:
            raise LedgerUnknown(ledger)
        return info


def _lines(signers: Sequence[SigningKey], text: str) -> list[str]:
    """Return a signature line for `text` from each key, in the order of `signers` (current key first)."""
    return [each.sign(text) for each in signers]
