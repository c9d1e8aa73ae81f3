"""The life of a cluster whose members change: real processes, mutual TLS, the commands an operator types."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

import aiohttp
import pytest

from tests.cli.conftest import Stele, alone
from tests.cluster.cluster import Cluster, Node, export_of
from tests.cluster.joining import JoiningNode
from tests.cluster.workload import LEDGER, TABLE, prepare
from tests.commands import Finished, steled
from tests.waiting import eventually

__all__ = ["alone"]

WITHIN_S = 60.0
TIMEOUT = aiohttp.ClientTimeout(total=10)


@pytest.fixture
def stele(alone: Stele, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Stele:
    """A command, as an operator gives it, to any of the demo's nodes."""
    monkeypatch.setenv("STELE_ENDPOINTS", ",".join(node.http for node in cluster.nodes()))
    monkeypatch.setenv("STELE_OUTPUT", "json")
    return partial(alone, "cluster")


@pytest.fixture
def joining(cluster: Cluster) -> Iterator[list[JoiningNode]]:
    """Three nodes that may join, in zones of their own."""
    made = [JoiningNode(cluster, number, f"zone-{zone}") for number, zone in ((3, "d"), (4, "e"), (5, "f"))]
    try:
        yield made
    finally:
        for each in made:
            each.kill()


async def write(session: aiohttp.ClientSession, node: Node, key: str) -> tuple[int, str | None]:
    """Status, and which node did the work."""
    url = f"{node.http}/v1/ledgers/{LEDGER}/tables/{TABLE}/documents/{key}"
    async with session.put(url, data=b'{"n":1}') as answer:
        await answer.read()
        return answer.status, answer.headers.get("X-Stele-Node")


async def until(condition: Callable[[], Awaitable[bool]]) -> None:
    async with asyncio.timeout(WITHIN_S):
        while True:
            with suppress(aiohttp.ClientConnectionError):  # A node that starts does not listen yet.
                if await condition():
                    return
            await asyncio.sleep(0.1)


async def same_journals(session: aiohttp.ClientSession, *nodes: Node) -> None:
    """These nodes come to have the same journal, byte by byte."""
    found: list[list[bytes]] = []

    async def fetch() -> bool:
        found[:] = [(await export_of(session, node, LEDGER))[1:] for node in nodes]
        return all(each == found[0] for each in found)

    await until(fetch)
    assert len(found[0]) > 1


def ids(status: Finished) -> list[str]:
    return [member["id"] for member in status.json["members"]]


@pytest.mark.timeout(300)
async def test_nodes_are_added_removed_and_replaced(
    cluster: Cluster,
    joining: list[JoiningNode],
    stele: Stele,
    alone: Stele,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    fourth, fifth, sixth = joining
    async with aiohttp.ClientSession(timeout=TIMEOUT) as session:
        await prepare(session, cluster)
        for number in range(50):
            assert (await write(session, cluster.nodes()[0], f"k{number}"))[0] == 201
        first = tmp_path / "first.policy"
        assert alone("policy", "make", LEDGER, "-o", first).code == 0
        await add_a_fourth(session, cluster, stele, fourth)
        await remove_the_leader(session, cluster, stele, fourth)
        check_old_policy(alone, first)
        await replace_a_dead_one(session, cluster, stele, fourth, fifth)
        check_policy_of_voters(alone, tmp_path / "trust.policy")
        check_old_policy(alone, first)
        await start_everything_again(session, cluster, stele, fourth, fifth)
        strict = tmp_path / "strict.policy"
        assert alone("policy", "make", LEDGER, "--required", 3, "-o", strict).code == 0
        await replace_the_last_founder(session, cluster, stele, joining)
        monkeypatch.setenv("STELE_ENDPOINTS", ",".join(each.http for each in joining))
        check_old_policy(alone, first)
        check_old_policy(alone, strict)  # The last founder has signed the keys of its successor.
        # A client that has slept all the while, and remembers nothing, asks the youngest node.
        monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "other-state"))
        monkeypatch.setenv("STELE_ENDPOINTS", sixth.http)
        check_old_policy(alone, first)
        voters = "group replicas 2 n3 n4 n5\n"
        eventually(lambda: voters in alone("policy", "update", first).out, "it leads to the present keys")
        for lost, act in ((fourth, shutil.rmtree), (fifth, repair)):
            bring_back(stele, lost, act)
            check_old_policy(alone, first)
        await same_journals(session, *(each.node for each in joining))
    for each in joining:
        each.stop()


async def add_a_fourth(
    session: aiohttp.ClientSession, cluster: Cluster, stele: Stele, fourth: JoiningNode
) -> None:
    fourth.prepare()
    where = ("--zone", fourth.zone, "--raft", fourth.raft, "--http", fourth.http.removeprefix("http://"))
    # Added before it runs: it is a learner that is down, and counts for nothing.
    added = stele("add", fourth.id, *where)
    assert (added.code, added.json["voter"]) == (0, False), added.err
    early = stele("promote", fourth.id)
    assert (early.code, "caught up with the log" in early.err) == (4, True), early.err
    fourth.start()
    promoted = stele("add", fourth.id, *where, "--promote")
    assert (promoted.code, promoted.json["voter"]) == (0, True), promoted.err
    assert f"{fourth.id} is a voter" in promoted.err
    assert (await write(session, fourth.node, "through-the-fourth"))[0] == 201
    await same_journals(session, *cluster.nodes(), fourth.node)
    status = stele("status")
    assert (ids(status), status.json["quorum"]) == (["n0", "n1", "n2", "n3"], 3)
    assert stele("status", "--lose", "zone-d").json["can_lose"] is True


async def remove_the_leader(
    session: aiohttp.ClientSession, cluster: Cluster, stele: Stele, fourth: JoiningNode
) -> None:
    """n1 leads and is removed; from then on it passes nothing on."""
    assert stele("transfer", "n1").json == {"leader": "n1"}
    removed = stele("remove", "n1")
    assert removed.code == 0, removed.err
    eventually(lambda: stele("status").code == 0, "another node leads")
    assert ids(stele("status")) == ["n0", "n2", "n3"]
    assert stele("remove", "n1").code == 3
    again = stele("add", "n1", "--zone", "z", "--raft", "127.0.0.1:1", "--http", "127.0.0.1:2")
    assert (again.code, "not used again" in again.err) == (4, True), again.err
    assert (await write(session, fourth.node, "after-the-removal"))[0] == 201
    await until(partial(only_voters_have_keys, session, fourth.node))
    gone = cluster.nodes()[1]

    async def refuses() -> bool:
        async with session.get(f"{gone.http}/readyz") as answer:
            return answer.status == 503 and (await write(session, gone, "through-n1"))[0] == 503

    await until(refuses)
    await until(partial(the_keys_are_cosigned, session, fourth.node))


async def the_keys_are_cosigned(session: aiohttp.ClientSession, node: Node) -> bool:
    """Old policies lead on over this change of members: all who vote now have signed what it has come to."""
    url = f"{node.http}/v1/ledgers/$system"
    async with session.get(url) as answer:
        size = (await answer.json())["size"]
    async with session.get(f"{url}/checkpoint?cosignatures=3") as answer:
        return answer.status == 200 and int((await answer.text()).split("\n")[1]) >= size


async def only_voters_have_keys(session: aiohttp.ClientSession, node: Node) -> bool:
    """Nobody has to retire the keys of a removed member by hand."""
    async with session.get(f"{node.http}/v1/cluster/keys") as answer:
        replicas = (await answer.json())["replicas"]
    return {each["node"]: each["state"] for each in replicas} == {
        "n0": "active",
        "n1": "retired",
        "n2": "active",
        "n3": "active",
    }


async def replace_a_dead_one(
    session: aiohttp.ClientSession, cluster: Cluster, stele: Stele, fourth: JoiningNode, fifth: JoiningNode
) -> None:
    """n2 hangs: a zone cannot be lost any more, until a new node has taken its place."""
    fifth.prepare()
    fifth.start()
    assert stele("transfer", "n0").code == 0
    hung = cluster.nodes()[2]
    os.kill(hung.pid, signal.SIGSTOP)
    try:

        def is_missed() -> bool:
            status = stele("status", "--lose", "zone-a")
            return status.code == 4 and "n2" in status.json.get("why", "")

        eventually(is_missed, "n2 is missed")
        assert stele("status", "--lose", "zone-c").code == 0
        refused = stele("remove", fourth.id)
        assert (refused.code, "are not available" in refused.err) == (4, True), refused.err
        where = ("--raft", fifth.raft, "--http", fifth.http.removeprefix("http://"), "--zone", fifth.zone)
        replaced = stele("replace", "n2", fifth.id, *where)
        assert replaced.code == 0, replaced.err
    finally:
        os.kill(hung.pid, signal.SIGCONT)
    status = stele("status")
    assert (ids(status), status.json.get("warnings")) == (["n0", "n3", "n4"], [])
    assert {zone["can_lose"] for zone in status.json["zones"].values()} == {True}
    assert (await write(session, fifth.node, "through-the-fifth"))[0] == 201
    await same_journals(session, cluster.nodes()[0], fourth.node, fifth.node)


async def replace_the_last_founder(
    session: aiohttp.ClientSession, cluster: Cluster, stele: Stele, joining: list[JoiningNode]
) -> None:
    new = joining[-1]
    new.prepare()
    new.start()
    where = ("--raft", new.raft, "--http", new.http.removeprefix("http://"), "--zone", new.zone)
    replaced = stele("replace", "n0", new.id, *where)
    assert replaced.code == 0, replaced.err

    async def is_written() -> bool:  # n0 led, perhaps.
        return (await write(session, new.node, "without-founders"))[0] < 300

    await until(is_written)


def bring_back(stele: Stele, lost: JoiningNode, act: Callable[[Path], None]) -> None:
    """Start a node that has nothing left but its settings, which name a founder that is gone."""
    lost.stop()
    act(lost.directory / "data")
    has_key = (lost.directory / "data/cosigner-key.pem").exists()
    lost.start()
    if not has_key:
        cure = f"retire-replica {lost.id}"
        eventually(
            lambda: cure in stele("status", "--wait", "--wait-s", "0.1").err, "only its key is missing"
        )
        with ThreadPoolExecutor(1) as thread:  # The command needs an event loop of its own.
            thread.submit(steled, "keys", *cure.split(), "--config", lost.directory / "steled.toml").result()
    whole = stele("status", "--wait")
    assert whole.code == 0, whole.err


def repair(data: Path) -> None:
    steled("repair", "--force", data)


def check_old_policy(run: Stele, path: Path) -> None:
    """Whoever trusted the founders reads on, although they go."""
    read = run("document", "get", LEDGER, TABLE, "k1", "--policy", path)
    assert read.code == 0, read.err


def check_policy_of_voters(run: Stele, path: Path) -> None:
    """A policy names those who vote now, and can be met."""
    eventually(lambda: run("policy", "make", LEDGER, "-o", path).code == 0, "a voter has no key recorded")
    assert "group replicas 2 n0 n3 n4\n" in path.read_text()
    read = run("document", "get", LEDGER, TABLE, "k1", "--policy", path)
    assert read.code == 0, read.err


async def start_everything_again(
    session: aiohttp.ClientSession, cluster: Cluster, stele: Stele, fourth: JoiningNode, fifth: JoiningNode
) -> None:
    """The demo supervises its own three nodes only, two of which are no members any more."""
    cluster.stop()
    fourth.kill()
    fourth.start()
    cluster.start()

    async def leads() -> bool:
        return stele("status").code == 0

    await until(leads)
    assert stele("status", "--wait").code == 0  # Every node has opened its store.
    assert ids(stele("status")) == ["n0", "n3", "n4"]
    assert (await write(session, cluster.nodes()[0], "after-the-start"))[0] == 201
    await same_journals(session, cluster.nodes()[0], fourth.node, fifth.node)
