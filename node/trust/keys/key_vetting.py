"""Confirms the keys of replicas before this node cosigns the ledger $system.

With the log's key alone, an attacker could record a statement that gives a replica another key. Clients
update their policies from the keys in $system because its cosigners confirm them (stele.verify.succession).
So a replica cosigns a tree of $system only if every replica named there has confirmed its keys over its own
link. For a replica that is down, others can confirm them: a majority of replicas with confirmed keys has
cosigned a tree of $system that names these keys.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import structlog

from node import limits
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.notices import KeysAsked, KeysHeld, encode_notice
from node.trust.keys.key_journal import KeyJournal
from stele.verify.key_history import KeyHistory
from storage.store import Store

_log = structlog.get_logger("node.cosigning")


class KeyVetting:
    """Asks other replicas to confirm that the keys recorded for them in $system are theirs.

    `notify(peer_id or None for all, body)` sends a message. `monotonic_s` is a clock.
    """

    def __init__(
        self,
        node_id: str,
        own_name: str,
        store: Store,
        keys: KeyJournal,
        notify: Callable[[str | None, bytes], object],
        monotonic_s: Callable[[], float],
    ) -> None:
        self._node_id = node_id
        self._own_name = own_name
        self._store = store
        self._keys = keys
        self._notify = notify
        self._monotonic_s = monotonic_s
        self._held: dict[str, tuple[str, ...]] | None = None
        self._vouched: dict[str, tuple[str, ...]] = {}
        self._ask_at_s = 0.0
        self._waiting_for: list[str] = []

    def told(self, node_id: str, held: KeysHeld) -> None:
        """Record the cosigning keys that a member has sent over its own link."""
        self._keys_by_node()[node_id] = held.verifier_keys

    def may_cosign(self, size: int) -> bool:
        """Whether this node may cosign the first `size` blocks of the ledger $system.

        No key change may lie after those blocks, and each peer's recorded keys must be confirmed by that peer
        or by a majority's cosignatures. Asks peers for missing confirmations.
        """
        if not self._keys.is_complete():
            return False
        waiting_for = self._unconfirmed()
        if waiting_for and self._monotonic_s() >= self._ask_at_s:
            self._ask_at_s = self._monotonic_s() + limits.ASK_AGAIN_S_MIN
            for node_id in waiting_for:
                self._notify(node_id, encode_notice(KeysAsked()))
            self._vouched = self._vouched_for()
            waiting_for = self._unconfirmed()
        if waiting_for != self._waiting_for:
            self._waiting_for = waiting_for
            _log.info("waiting for nodes to confirm their keys", nodes=waiting_for)
        # An earlier tree could name invented replicas, which a later statement retires again.
        return not waiting_for and all(each.seq < size for each in self._keys.statements())

    def skipped(self) -> list[int]:
        """The sizes of the $system checkpoints for key changes that this replica missed while down.

        A trust policy that requires all replicas needs each of these checkpoints cosigned to follow the key
        changes. A new replica's key is authorized only by the log key. Until that replica confirms its key,
        all checkpoints that cover the key's addition are left out.
        """
        cosigned_size, history, known = self._cosigned_size(), KeyHistory(), self._keys_by_node()
        found: list[int] = []
        for each in self._keys.statements():
            former = dict(history.replicas)
            statement = history.apply(each.note)
            node_id = statement.node_id
            if not cosigned_size or each.seq < cosigned_size:
                continue
            sealed = self._store.seal_at_or_after(SYSTEM_LEDGER, each.seq + 1)
            if sealed is None:
                break
            is_new = statement.action == "set" and node_id is not None and node_id not in former
            if is_new and known.get(node_id or "") != tuple(map(str, statement.keys)):
                return [size for size in found if size < sealed.size]
            found.append(sealed.size)
        return sorted(set(found))

    def _unconfirmed(self) -> list[str]:
        known = self._keys_by_node()
        return [
            node_id
            for node_id, keys in self._keys.history().replicas.items()
            if node_id != self._node_id
            and tuple(map(str, keys)) not in (known.get(node_id), self._vouched.get(node_id))
        ]

    def _vouched_for(self) -> dict[str, tuple[str, ...]]:
        """Each node's keys as of the newest checkpoint of $system that a majority has cosigned.

        The majority is of the replicas recorded at that checkpoint. Only keys known to be genuine count.
        """
        info, known = self._store.ledger(SYSTEM_LEDGER), self._keys_by_node()
        found: dict[str, tuple[str, ...]] = {}
        if info is None:
            return found
        statements, history = deque(self._keys.statements()), KeyHistory()
        for size, cosignatures in self._store.checkpoints.cosigned(info.number, 0):
            while statements and statements[0].seq < size:
                history.apply(statements.popleft().note)
            signed = {(each.name, each.key_id) for each in cosignatures}
            named = {node_id: tuple(map(str, keys)) for node_id, keys in history.replicas.items()}
            vouching = [
                node_id
                for node_id, keys in history.replicas.items()
                if known.get(node_id) == named[node_id]
                and any((key.name, key.key_id) in signed for key in keys)
            ]
            if 2 * len(vouching) > len(named):
                found = named
        return found

    def _keys_by_node(self) -> dict[str, tuple[str, ...]]:
        """The public keys that each node is known to hold, by node id.

        Initially, these are the keys recorded as of the last checkpoint of $system that this node cosigned.
        """
        if self._held is None:
            size, history = self._cosigned_size(), KeyHistory()
            for each in self._keys.statements():
                if each.seq < size:
                    history.apply(each.note)
            self._held = {node: tuple(map(str, keys)) for node, keys in history.replicas.items()}
        return self._held

    def _cosigned_size(self) -> int:
        info = self._store.ledger(SYSTEM_LEDGER)
        return 0 if info is None else self._store.checkpoints.last_cosigned_by(info.number, self._own_name)
