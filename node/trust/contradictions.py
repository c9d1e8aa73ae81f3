"""Tracks contradictions: replicas' signatures on a root hash that differs from this node's.

Either the replica's key was stolen, or the replica shows different histories to different parties, or its
journal or this node's was altered on disk. The signature is proof, and is stored permanently.
docs/internals/decisions.md explains why a node neither stops at a contradiction nor ignores it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

import structlog

from node.notices import Cosigned
from node.trust.checkpoints import Checkpoints
from node.trust.keys.key_journal import KeyJournal
from stele.verify.note import VerifierKey
from storage.journal.checkpoints import Contradiction
from storage.store import LedgerInfo, Store

_log = structlog.get_logger("node.cosigning")

CONTRADICTIONS_PER_LEDGER_MAX = 64

CHECKPOINTS_WEIGHED_MAX = 64
"""How many successive checkpoints are examined to see whether a majority shares this node's journal."""


class Contradictions:
    """Stores cosignatures that contradict this node's journal, and decides whether it is outvoted."""

    def __init__(
        self,
        store: Store,
        checkpoints: Checkpoints,
        keys: KeyJournal,
        own_name: str,
        voters: Callable[[], Collection[str]],
    ) -> None:
        """Load the stored conflicting cosignatures. `voters` returns the current voting nodes' ids."""
        self._voters = voters
        self._store = store
        self._checkpoints = checkpoints
        self._keys = keys
        self._own_name = own_name
        self._known: dict[bytes, list[Contradiction]] = {}
        self._doubted_sizes: dict[bytes, int] = {}
        """By ledger id: the block count when a conflicting cosignature was last found or loaded."""
        for info in store.ledgers():
            found = store.checkpoints.contradictions(info.number, CONTRADICTIONS_PER_LEDGER_MAX)
            if found:
                self._known[info.id] = found
                self._doubted_sizes[info.id] = info.size

    def found(self, info: LedgerInfo, cosigned: Cosigned, key: VerifierKey) -> None:
        """Store a verified cosignature whose root hash differs from this node's; log it as critical."""
        known = self._known.setdefault(info.id, [])
        identity = cosigned.size, key.name, key.key_id
        if any((each.size, each.name, each.key_id) == identity for each in known):
            return
        if len(known) >= CONTRADICTIONS_PER_LEDGER_MAX:
            return  # Further ones would add no evidence.
        evidence = Contradiction(
            info.number, cosigned.size, key.key_id, key.name, cosigned.root, cosigned.line
        )
        self._store.checkpoints.keep_contradiction(evidence)
        known.append(evidence)
        self._doubted_sizes[info.id] = info.size
        _log.critical(
            "a replica cosigned a contradicting checkpoint",
            ledger=info.name,
            replica=key.name,
            key_id=key.key_id.hex(),
            size=cosigned.size,
            its_root=cosigned.root.hex(),
            own_root=self._store.journal(info.name).root(cosigned.size).hex(),
        )

    def count(self, ledger_id: bytes) -> int:
        return len(self._known.get(ledger_id, ()))

    def has_by(self, info: LedgerInfo, name: str, key_id: bytes) -> bool:
        """Whether a key, current or retired, ever cosigned a root hash that differs from this node's."""
        return any((each.name, each.key_id) == (name, key_id) for each in self._known.get(info.id, ()))

    def open_of(self, info: LedgerInfo) -> list[Contradiction]:
        """The cosignatures that contradict a journal, except those of retired or replaced keys."""
        named = {(key.name, key.key_id) for keys in self._keys.history().replicas.values() for key in keys}
        return [each for each in self._known.get(info.id, ()) if (each.name, each.key_id) in named]

    def forbid_cosigning(self, info: LedgerInfo) -> bool:
        """Whether this node must not cosign, as its key signed a root that conflicts with its journal."""
        return any(each.name == self._own_name for each in self.open_of(info))

    def alarms(self) -> list[str]:
        """An alarm for each cosignature by a current key whose root hash differs from this node's."""
        return [
            f"{each.name} has cosigned another root of ledger {info.name!r} at size {each.size}"
            for info in self._store.ledgers()
            for each in self.open_of(info)
        ]

    def outvoted(self) -> str | None:
        """Why a conflicting cosignature makes this node unready; None if none does.

        The node is unready until a majority, not counting the replica that disagreed, has cosigned this
        node's root. A later root also counts, because a later tree commits to every earlier tree.
        """
        for info in self._store.ledgers():
            for each in self.open_of(info):
                if each.name == self._own_name:
                    return f"this node's key has cosigned another root of ledger {info.name!r}"
                if not self.majority_agrees(info, each.size, without=each.name):
                    return (
                        f"{each.name} has cosigned another root of ledger {info.name!r} at size {each.size}, "
                        "and no majority of replicas has cosigned this node's"
                    )
        return None

    def is_in_doubt(self) -> bool:
        """Whether a conflict about a journal's root hash is still unresolved.

        A conflict begins when a replica signs a different root hash with a key that is still in use. It ends
        when a majority cosigns a newer block of this node's journal. Older cosignatures do not count, because
        the signer's disk may have been rolled back since.
        """
        return bool(self._known) and any(
            not self.majority_agrees(info, self._doubted_sizes[info.id] + 1, without=each.name)
            for info in self._store.ledgers()
            for each in self.open_of(info)
        )

    def majority_agrees(self, info: LedgerInfo, size: int, *, without: str = "") -> bool:
        """Whether a majority of voters has cosigned this node's tree of `size` or later.

        The replica named `without` does not count.
        """
        rows = self._store.checkpoints
        agreeing = {
            cosignature.name
            for each in self._sizes_after(info, size)
            for cosignature in rows.cosignatures(info.number, each)
        }
        return self._is_majority(agreeing - {without})

    def majority_against(self) -> str | None:
        """Why this node must stop: a majority of voters has cosigned the same other root."""
        if not self._known:
            return None
        for info in self._store.ledgers():
            found: dict[tuple[int, bytes], set[str]] = {}
            for each in self.open_of(info):
                found.setdefault((each.size, each.root), set()).add(each.name)
            for (size, root), names in found.items():
                if self._is_majority(names - {self._own_name}):
                    own = self._store.journal(info.name).root(size)
                    return (
                        f"ledger {info.name!r}: a majority, {', '.join(sorted(names))}, has cosigned {size} "
                        f"blocks with root {root.hex()}, but this replica has root {own.hex()} there"
                    )
        return None

    def _is_majority(self, names: set[str]) -> bool:
        replicas, voters = self._keys.history().replicas, self._voters()
        named = {replicas[each][0].name for each in voters if each in replicas}
        return 2 * len(names & named) > len(voters)

    def _sizes_after(self, info: LedgerInfo, size: int) -> list[int]:
        """The sizes of the first CHECKPOINTS_WEIGHED_MAX checkpoints with at least `size` blocks."""
        listed = self._store.checkpoints.listed(info.number, size, CHECKPOINTS_WEIGHED_MAX)
        return [each for each, _ in listed]
