"""The HTTP API against a model of it in plain dictionaries."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator

import pytest

from chaos.model.exchange import Answer, Request
from chaos.model.player import Player, explore, shortened
from chaos.model.script import read_script, write_script
from chaos.model.search import demo_cluster, search
from tests.ports import free_demo_port

pytestmark = pytest.mark.system

STEPS = 1_800
"""A few seconds' worth."""


@pytest.fixture(scope="module")
def endpoints() -> Iterator[list[str]]:
    with demo_cluster(1, free_demo_port()) as found:
        yield found


def test_every_answer_is_what_the_model_says(endpoints: list[str]) -> None:
    seed = random.randrange(1 << 32)
    searched = search(endpoints, seed, STEPS)
    assert searched.failure is None, f"seed {seed}\n{searched.failure}"
    assert searched.unsettled == 0


class _Forgetful(Player):
    """Loses the last document of every list outside transactions."""

    def _ask(self, request: Request, number: int) -> Answer:
        answer = super()._ask(request, number)
        if answer.status == 200 and b'"documents":[{' in answer.body and "sessions" not in request.names:
            body = {**answer.json, "documents": answer.json["documents"][:-1]}
            return answer._replace(body=json.dumps(body).encode())
        return answer


@pytest.mark.extended
def test_a_wrong_answer_is_found_and_told_in_a_short_script(endpoints: list[str]) -> None:
    player = _Forgetful(endpoints)
    failures = (explore(player, str(seed), 100) for seed in range(50))
    found = next(each for each in failures if each is not None)
    short = shortened(player, found)
    # A ledger, a table, a document and a list.
    assert [step.method for step in short.steps][-1] == "GET"
    assert len(short.steps) == 4
    script = read_script(str(short))
    assert write_script(script) == write_script(list(short.steps))
    assert Player(endpoints).play(script) is None
    assert player.play(script) is not None
