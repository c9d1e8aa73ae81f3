"""A change of the membership leaves evidence, or says what was in its way."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from types import SimpleNamespace
from typing import cast

import pytest

from chaos import limits
from chaos.faults.operations import MembershipChange
from chaos.lab.cluster import Answer, Cluster
from chaos.lab.node import Node

LOST = None
DONE = Answer(200, {})


def refused(problem: str) -> Answer:
    return Answer(409, {"type": f"urn:stele:problem:{problem}", "detail": "5 entries behind"})


class Nodes:
    """A cluster of one node, which answers requests as told and the last one for ever."""

    def __init__(self, answers: Mapping[str, list[Answer | None]]) -> None:
        self._answers: dict[str, Iterator[Answer | None]] = {}
        self._last: dict[str, Answer | None] = {}
        for method, given in answers.items():
            self._answers[method], self._last[method] = iter(given), given[-1]
        self.nodes = {"n0": SimpleNamespace(id="n0")}
        self.addresses = lambda _: ("127.0.0.1:7500", "127.0.0.1:7400")
        self.killed = False

    async def until_whole(self) -> None:
        pass

    async def spare(self) -> Node:
        place = SimpleNamespace(log_file="n1/steled.log")
        node = SimpleNamespace(id="n1", zone="a", pid=1, place=place, start=self.until_whole, kill=self.kill)
        return cast(Node, node)

    async def kill(self) -> None:
        self.killed = True

    async def request(
        self, method: str, _node: Node, path: str, _body: Mapping[str, object] | None
    ) -> Answer | None:
        kind = "promote" if path.endswith("/promote") else method
        return next(self._answers[kind], self._last[kind])


def change(nodes: Nodes) -> MembershipChange:
    return MembershipChange(cast(Cluster, nodes))


async def test_a_removal_whose_answer_was_lost_is_known_by_the_next_answer() -> None:
    behind = refused("member-not-caught-up")
    nodes = Nodes(
        {"POST": [LOST, DONE], "promote": [behind, DONE], "DELETE": [LOST, refused("member-removed")]}
    )
    fault = change(nodes)
    await fault.inject()
    assert await fault.heal() == "n1: added, promoted, removed"
    assert nodes.killed


async def test_a_change_that_is_not_done_names_the_last_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHANGE_TIMEOUT_S", 0.1)
    nodes = Nodes({"POST": [DONE], "promote": [refused("member-not-caught-up")], "DELETE": [DONE]})
    fault = change(nodes)
    with pytest.raises(TimeoutError, match=r"n1 was not promoted .*409 member-not-caught-up: 5 entries"):
        await fault.inject()
    assert await fault.heal() == ""
    assert nodes.killed
