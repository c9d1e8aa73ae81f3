"""Real nodes whose disks hang or are slow. With -s, the tests print their times."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from stele.client import Client
from tests.cluster.members import LEDGER, Members
from tests.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.faults]

OUTAGE_S_MAX = 5.0


@pytest.fixture
def members(tmp_path: Path) -> Iterator[Members]:
    made = Members(tmp_path)
    try:
        made.start(module="tests.cluster.slow_disk_node")
        made.create(made.settled())
        yield made
    finally:
        made.stop_everything()


def delay(members: Members, node_id: str, delay_s: float) -> None:
    (members.root / f"{node_id}.delay").write_text(str(delay_s))


def client_of(members: Members, first: str) -> Client:
    return Client([members.url(each) for each in (first, *members.http)])


def term(members: Members) -> int:
    return max(members.ask(each, "GET", "/v1/cluster")[1]["term"] for each in members.http)


@pytest.mark.parametrize("where", ["thread", "loop"])
async def test_clients_write_soon_after_the_leaders_disk_hangs(members: Members, where: str) -> None:
    hung = members.leader()
    (members.root / f"{hung}.{where}").touch()

    async def put(client: Client, key: str, after_s: float = 0.0) -> float:
        await asyncio.sleep(after_s)
        await client.ledger(LEDGER).put("cars", key, {})
        return time.monotonic()

    async with (
        client_of(members, hung) as old,
        client_of(members, hung) as new,
        client_of(members, min(members.http.keys() - {hung})) as forwarded,
    ):
        await put(old, "before")
        delay(members, hung, math.inf)
        began_s = time.monotonic()
        ends_s = await asyncio.gather(put(old, "pending"), put(new, "new", 0.8), put(forwarded, "other", 0.2))
    print(where, [round(each - began_s, 2) for each in ends_s])
    assert max(ends_s) - began_s < OUTAGE_S_MAX
    if where == "thread":
        eventually(lambda: members.ask(hung, "GET", "/readyz")[0] == 503, "it is not ready")
    delay(members, hung, 0)
    members.until_caught_up(hung, members.leader())
    async with client_of(members, hung) as client:
        found = [
            await client.ledger(LEDGER).get("cars", key) for key in ("before", "pending", "new", "other")
        ]
    assert len({each.version for each in found}) == 1, "no write was repeated"
    assert members.ask(hung, "GET", "/readyz")[0] == 200


@pytest.mark.parametrize("delay_s", [0.4, 0.8])
async def test_a_leader_with_a_slow_disk_hands_over(members: Members, delay_s: float) -> None:
    slow, began_s = members.leader(), time.monotonic()
    delay(members, slow, delay_s)
    async with client_of(members, slow) as client, asyncio.timeout(40):
        while members.leader() == slow:
            await client.ledger(LEDGER).put("cars", "key", {})
    print(delay_s, round(time.monotonic() - began_s, 2))


@pytest.mark.extended
@pytest.mark.timeout(300)
@pytest.mark.parametrize("delay_s", [0.4, 1.5])
async def test_the_leader_stays_if_all_disks_are_slow(members: Members, delay_s: float) -> None:
    before = term(members)
    for each in members.http:
        delay(members, each, delay_s)
    async with client_of(members, members.leader()) as client:
        for number in range(16):
            await client.ledger(LEDGER).put("cars", str(number), {})
    assert term(members) == before
