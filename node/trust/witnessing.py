"""Requests cosignatures from outside witnesses (https://c2sp.org/tlog-witness).

Each node regularly sends the newest checkpoint of each ledger, and stores the cosignatures. Nothing waits for
a witness: if it is slow or down, only its cosignature is missing.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import aiohttp
import structlog

from node import limits
from node.config import ConfigInvalid
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.trust.checkpoints import Checkpoints, LogKeyMissing
from stele.client.errors import SteleError, Unavailable, WitnessAhead
from stele.client.transport.proxies import service_session
from stele.client.trust.witnesses import ask_witness
from stele.common.text import NotText, restored
from stele.verify.checkpoint import Checkpoint
from stele.verify.errors import VerificationError
from stele.verify.limits import POLICY_SIZE_BYTES_MAX
from stele.verify.note import VerifierKey
from stele.verify.policy import TrustPolicy, Witness
from storage.errors import BlockUnknown, LedgerReplaced, LedgerUnknown
from storage.journal.checkpoints import Cosignature
from storage.store import LedgerInfo, Store

WITNESS_AHEAD_PAUSE_S = 1.0
"""The pause before asking a witness again that has a newer checkpoint from another node. Nodes have the same
checkpoints within about this time."""

_log = structlog.get_logger("node.witnessing")

WITNESSED_SIZES_MAX = 10_000
"""The most (ledger, witness) pairs for which the last cosigned journal size is cached."""


def read_witnesses(path: Path) -> dict[str, Witness]:
    """The witnesses with a URL in a policy file. Raises ConfigInvalid."""
    try:
        with path.open("rb") as file:
            policy = TrustPolicy.parse(restored(file.read(POLICY_SIZE_BYTES_MAX + 1)))
    except OSError as error:
        raise ConfigInvalid(f"witnesses_file: {path}: {error.strerror or error}") from error
    except (NotText, VerificationError) as error:
        raise ConfigInvalid(f"witnesses_file: {path}: {error}") from error
    found = {label: each for label, each in policy.witnesses.items() if each.url is not None}
    if not found:
        raise ConfigInvalid(f"witnesses_file: {path} names no witness with a URL")
    return found


class Witnessing:
    """Sends checkpoints to witnesses every `interval_s`, as a background task."""

    def __init__(
        self,
        store: Store,
        checkpoints: Checkpoints,
        witnesses: Mapping[str, Witness],
        interval_s: float,
        *,
        on_kept: Callable[[], None],
    ) -> None:
        """`on_kept()` is called after each stored cosignature."""
        self.key_ids = frozenset(each.key.key_id for each in witnesses.values())
        self._wanted = {label: asyncio.Event() for label in witnesses}
        self._on_kept = on_kept
        self._store = store
        self._checkpoints = checkpoints
        self._witnesses = witnesses
        self._interval_s = interval_s
        # The size that a witness cosigned last, which saves a request for it.
        self._sizes: dict[tuple[bytes, bytes], int] = {}
        # By witness: ids of ledgers that it did not cosign, and why. Only changes are logged.
        self._refused: dict[str, dict[bytes, str]] = {label: {} for label in witnesses}

    def wanted(self, key_ids: frozenset[bytes]) -> None:
        """Ask the witnesses with these keys at once, because a client waits for them."""
        for label, witness in self._witnesses.items():
            if witness.key.key_id in key_ids:
                self._wanted[label].set()

    def describe(self, key_ids: frozenset[bytes], ledger_id: bytes) -> list[str]:
        """The names of the witnesses with these keys, with the reason if one did not cosign the ledger."""
        found = []
        for label, witness in self._witnesses.items():
            if witness.key.key_id in key_ids:
                reason = self._refused[label].get(ledger_id)
                found.append(witness.key.name if reason is None else f"{witness.key.name} ({reason})")
        return found

    def applied(self) -> None:
        """Ask all witnesses to cosign now if the Raft entry just applied has changed $system.

        Clients whose trust policy names witnesses accept a key change only through a checkpoint of $system
        that those witnesses have cosigned. The next periodic request might come after another key change.
        """
        if self._witnesses and any(state.name == SYSTEM_LEDGER for state in self._store.machine.changed):
            self.wanted(self.key_ids)

    async def run(self) -> None:
        if self._witnesses:
            async with service_session() as session:
                await asyncio.gather(*(self._ask_on(session, label) for label in self._witnesses))

    async def _ask_on(self, session: aiohttp.ClientSession, label: str) -> None:
        """Ask one witness regularly.

        Each has its own task, so that none delays the others.
        """
        while True:
            await self._round(session, label)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._interval_s):
                    await self._wanted[label].wait()
            # Seals from here on need another request.
            self._wanted[label].clear()
            await asyncio.sleep(limits.WITNESS_PAUSE_S)

    async def _round(self, session: aiohttp.ClientSession, label: str) -> None:
        witness, before = self._witnesses[label], self._refused[label]
        refused: dict[bytes, str] = {}
        news: list[tuple[str, str]] = []
        away: Unavailable | None = None
        for info in self._store.ledgers():
            try:
                if away is not None:
                    raise away  # It does not answer for other ledgers either.
                await self._ask_patiently(session, witness, info)
            except (LedgerUnknown, LedgerReplaced):
                continue  # Deleted while the witness was asked about this ledger or the ones before it.
            except (SteleError, LogKeyMissing, BlockUnknown) as error:
                away = error if isinstance(error, Unavailable) else None
                refused[info.id] = str(error)
                if info.id not in before:
                    news.append((info.name, str(error)))
        self._refused[label] = refused
        if news:
            ledger, reason = news[0]
            _log.warning(
                "a witness does not cosign", witness=label, ledgers=len(news), ledger=ledger, reason=reason
            )
        elif before and not refused:
            _log.info("a witness is cosigning again", witness=label)

    async def _ask_patiently(
        self, session: aiohttp.ClientSession, witness: Witness, info: LedgerInfo
    ) -> None:
        """Request a cosignature, and retry once if the witness already has a newer checkpoint.

        Another node may have sent a newer checkpoint, which this one will have in a moment.
        """
        try:
            await self._ask(session, witness, info)
        except WitnessAhead:
            await asyncio.sleep(WITNESS_AHEAD_PAUSE_S)
            await self._ask(session, witness, info)

    async def _ask(self, session: aiohttp.ClientSession, witness: Witness, info: LedgerInfo) -> None:
        """Request a cosignature. Raises SteleError, and what the store and signing raise."""
        self._store.check_identity(info.name, info.id)
        sealed = self._store.sealed(info.name)
        key, rows = witness.key, self._store.checkpoints
        if sealed is None or rows.has_cosignature(info.number, sealed.size, key.key_id, key.name):
            return
        note = await self._checkpoints.of_seal(info.name, sealed)
        checkpoint = Checkpoint(self._checkpoints.origin(info), sealed.size, sealed.root)

        async def path(old: int, new: int) -> Sequence[bytes]:
            self._store.check_identity(info.name, info.id)
            return self._store.journal(info.name).consistency(old, new)

        known = self._sizes.get((info.id, key.key_id), 0)
        line = await ask_witness(
            session, witness, note, checkpoint, path, old_size=min(known, checkpoint.size)
        )
        self._keep(info, checkpoint.size, key, line)

    def _keep(self, info: LedgerInfo, size: int, key: VerifierKey, line: str) -> None:
        """Store a verified cosignature. Raises as `Store.check_identity` does."""
        self._store.check_identity(info.name, info.id)
        kept = Cosignature(info.number, size, key.key_id, key.name, line)
        self._store.checkpoints.keep_cosignatures([kept])
        if len(self._sizes) >= WITNESSED_SIZES_MAX:
            self._sizes.clear()
        self._sizes[info.id, key.key_id] = size
        self._on_kept()
