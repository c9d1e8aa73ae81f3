"""The checks before a restart wait for cosigners, unless there is no quorum left to protect."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from node.notices import KeysHeld, encode_notice
from node.trust.keys import voter_keys
from node.trust.keys.voter_keys import VoterKeys
from tests.consensus.cores import members


class Voters:
    """Voters as n0 sees them. Each holds a key that is recorded, unrecorded, retired or another one."""

    def __init__(self, *states: str) -> None:
        self.membership, self.answers = members(len(states)), True
        by_id = {f"n{number}": state for number, state in enumerate(states)}
        named = {each: [each] for each in by_id if by_id[each] == "recorded"}
        named |= {each: ["lost"] for each in by_id if by_id[each] == "another"}
        retired = [(each, each) for each in by_id if by_id[each] == "retired"]
        self.keys = VoterKeys(
            "n0", self, lambda: SimpleNamespace(replicas=named, retired=retired), lambda: ["n0"]
        )

    def versions(self) -> dict[str, int]:
        return {}

    def notify(self, peer_id: str, body: bytes) -> int:
        if self.answers:
            asyncio.get_running_loop().call_soon(self.keys.take, peer_id, encode_notice(KeysHeld((peer_id,))))
        return 1

    async def missing(self) -> list[str]:
        return [each.split()[0] for each in await self.keys.missing(self.membership.voter_ids)]


@pytest.mark.parametrize(
    ("states", "missing", "is_ready"),
    [
        ("recorded recorded recorded", [], True),
        ("another recorded recorded", ["n0"], False),
        ("retired recorded recorded", ["n0"], False),
        ("recorded another recorded", ["n1"], True),
        ("unrecorded unrecorded unrecorded", ["n0", "n1", "n2"], False),
        ("another another recorded", ["n0", "n1"], True),
        ("another retired another", [], True),
        ("another", [], True),
    ],
)
async def test_which_voters_are_waited_for(states: str, missing: list[str], is_ready: bool) -> None:
    voters = Voters(*states.split())
    assert await voters.missing() == missing
    assert (await voters.keys.why_unready() is None) is is_ready


async def test_a_former_answer_counts_only_for_the_same_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    voters = Voters("recorded", "recorded")
    assert await voters.missing() == []
    monkeypatch.setattr(voter_keys, "ANSWER_TIMEOUT_S", 0.0)
    voters.answers = False
    assert await voters.missing() == []
    voters.membership = members(2, known=True)
    assert await voters.missing() == ["n1"]
