"""Finds the voters that cannot cosign, for the checks before a restart.

A node on a new disk has a new key, while the journal still names the lost one. If a majority loses its keys
in this way, no client can update its trust policy any more.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from consensus.replica import Replica
from node.notices import KeysAsked, KeysHeld, decode_notice, encode_notice, is_keys_held
from stele.verify.key_history import KeyHistory

ANSWER_TIMEOUT_S = 0.5
"""How long to wait for a voter to report its keys.

After a timeout, the voter's previous report is used, unless its disk has been replaced since.
"""


class _Lack(NamedTuple):
    text: str
    needs_operator: bool


class VoterKeys:
    """Finds voters that cannot cosign, by comparing the keys they hold with those recorded in $system."""

    def __init__(
        self,
        node_id: str,
        replica: Replica,
        history: Callable[[], KeyHistory],
        own_keys: Callable[[], Sequence[str]],
    ) -> None:
        self._node_id = node_id
        self._replica = replica
        self._history = history
        self._own_keys = own_keys
        self._asked: dict[str, asyncio.Future[None]] = {}
        self._answers: dict[str, tuple[bytes, Sequence[str]]] = {}
        """By node: the incarnation of its disk, and its keys."""

    def take(self, peer_id: str, body: bytes) -> bool:
        """Handle a peer's message if it answers a pending request for its keys; return whether it does."""
        notice = decode_notice(peer_id, body) if peer_id in self._asked and is_keys_held(body) else None
        if not isinstance(notice, KeysHeld):
            return False
        self._answers[peer_id] = self._incarnation(peer_id), notice.verifier_keys
        self._asked.pop(peer_id).set_result(None)
        return True

    async def missing(self, voter_ids: Collection[str]) -> list[str]:
        """Return a reason for each voter that cannot cosign, to decide whether a restart is safe.

        As an exception, return [] if every voter has lost its key: a restart cannot make that worse.
        """
        lacks = await self._lacks(voter_ids)
        if sum(each.needs_operator for each in lacks) == len(voter_ids):
            return []
        return [each.text for each in lacks]

    async def why_unready(self) -> str | None:
        """Why this voter does not cosign; None if it does.

        Also None if no majority can cosign, so that readiness probes do not take most nodes out of service.
        """
        own = self._lack(self._node_id)
        if own is None:
            return None
        membership = self._replica.membership
        lost = sum(each.needs_operator for each in await self._lacks(membership.voter_ids))
        return own.text if len(membership.voter_ids) - lost >= membership.quorum else None

    async def _lacks(self, voter_ids: Collection[str]) -> list[_Lack]:
        loop = asyncio.get_running_loop()
        answers = []
        for each in voter_ids:
            if each != self._node_id and self._replica.notify(each, encode_notice(KeysAsked())):
                answers.append(self._asked.setdefault(each, loop.create_future()))
        if answers:
            await asyncio.wait(answers, timeout=ANSWER_TIMEOUT_S)
        return [lack for each in sorted(voter_ids) if (lack := self._lack(each)) is not None]

    def _lack(self, node_id: str) -> _Lack | None:
        held, history = self._keys_of_node(node_id), self._history()
        if not held:
            return _Lack(f"{node_id} has not confirmed its cosigner key yet", needs_operator=False)
        named = [str(key) for key in history.replicas.get(node_id, ())]
        if named == list(held):
            return None
        if named:
            cure = f"if the recorded key is lost, run steled keys retire-replica {node_id} --config FILE"
            return _Lack(
                f"{node_id} does not cosign, because it has another key: {cure}", needs_operator=True
            )
        if any(str(key) in held for _, key in history.retired):
            cure = "run steled keys rotate-replica on it"
            return _Lack(
                f"{node_id} does not cosign, because its key is retired: {cure}", needs_operator=True
            )
        return _Lack(f"{node_id} does not cosign until its key is recorded", needs_operator=False)

    def _keys_of_node(self, node_id: str) -> Sequence[str]:
        if node_id == self._node_id:
            return self._own_keys()
        incarnation, keys = self._answers.get(node_id, (b"", ()))
        return keys if incarnation == self._incarnation(node_id) else ()

    def _incarnation(self, node_id: str) -> bytes:
        member = self._replica.membership.get(node_id)
        return b"" if member is None else member.incarnation
