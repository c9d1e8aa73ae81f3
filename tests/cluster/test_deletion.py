"""Deleted ledgers: no node ends, and nothing stays in any file."""

from __future__ import annotations

import asyncio
import os
import random
import signal

import aiohttp
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import BlockingClient, Conflict, SigningKey
from tests.cluster.cluster import Cluster, leader_of
from tests.cluster.files import holding, unique_text
from tests.cluster.members import Members
from tests.cluster.test_erasure import ask
from tests.waiting import eventually

CLIENTS = 4
ROUNDS = 6


async def come_and_go(session: aiohttp.ClientSession, http: str, name: str, secrets: list[str]) -> None:
    """A ledger of this name, again and again: each is deleted at some moment after an erasure in it."""
    chosen = random.Random(name)
    base = f"{http}/v1/ledgers/{name}"
    for _ in range(ROUNDS):
        erased, left = unique_text(), unique_text()
        secrets += [erased, left]
        await ask(session, "PUT", base, {"deletion_protection": False})
        await ask(session, "PUT", f"{base}/tables/people")
        await ask(session, "PUT", f"{base}/tables/people/documents/erika", {"address": erased})
        await ask(session, "PUT", f"{base}/tables/people/documents/max", {"address": left})
        body = {"table": "people", "key": "erika", "versions": "all", "reason": "asked for"}
        await ask(session, "POST", f"{base}/erasures", body)
        await asyncio.sleep(chosen.choice((0.0, 0.1, 0.2, 0.3, 0.4)))
        await ask(session, "DELETE", base)


async def test_erased_text_leaves_the_files_of_deleted_ledgers(sound: Cluster) -> None:
    secrets: list[str] = []
    processes = {node.id: node.pid for node in sound.nodes()}
    async with aiohttp.ClientSession() as session:
        leader = await leader_of(session, sound)
        control, base = unique_text(), f"{leader.http}/v1/ledgers/control"
        await ask(session, "PUT", base)
        await ask(session, "PUT", f"{base}/tables/people")
        await ask(session, "PUT", f"{base}/tables/people/documents/max", {"address": control})
        clients = [come_and_go(session, leader.http, f"client{n}", secrets) for n in range(CLIENTS)]
        await asyncio.gather(*clients)
    eventually(
        lambda: not any(holding(sound.data, each.encode()) for each in secrets), "the files are cleared"
    )
    assert len(holding(sound.data, control.encode())) == 3
    assert {node.id: node.pid for node in sound.nodes()} == processes


@pytest.mark.extended
def test_every_node_sees_the_end_of_signed_rules_before_their_ledger_is_deleted(members: Members) -> None:
    """One that returns later gets a snapshot without the signatures, and would have to stop."""
    judge = SigningKey("judge", Ed25519PrivateKey.generate())
    leader = members.leader()
    absent = next(each for each in members.http if each != leader)
    with BlockingClient(f"http://127.0.0.1:{members.http[leader]}") as client:
        for name in ("plain", "held"):
            client.create_ledger(name, deletion_protection=False)
            client.ledger(name).create_table("cars")
        held, key = client.ledger("held"), judge.verifier_key()
        hold = held.place_hold("cars", reason="case 17", release_keys=[key], release_quorum=1)
        members.stop(absent)
        held.release_hold("cars", hold.id, [held.sign_release("cars", hold.id, judge)])
        client.delete_ledger("plain")
        with pytest.raises(Conflict, match=f"{absent} may not know that they ended"):
            client.delete_ledger("held")
        members.start(absent)
        members.until_whole()
        client.delete_ledger("held")
    eventually(lambda: members.ask(absent, "GET", "/v1/ledgers/held")[0] == 404, "it knows of the deletion")
    members.until_whole()
    assert members.ended(absent) is None


def test_a_node_that_has_just_begun_to_hang_prevents_the_deletion(members: Members) -> None:
    judge = SigningKey("judge", Ed25519PrivateKey.generate())
    leader = members.leader()
    hung = next(each for each in members.http if each != leader)
    with BlockingClient(f"http://127.0.0.1:{members.http[leader]}") as client:
        client.create_ledger("held", deletion_protection=False)
        held = client.ledger("held")
        held.create_table("cars")
        hold = held.place_hold(
            "cars", reason="case 17", release_keys=[judge.verifier_key()], release_quorum=1
        )
        signature = held.sign_release("cars", hold.id, judge)
        members.until_whole()
        os.kill(members.pid(hung), signal.SIGSTOP)
        try:
            held.release_hold("cars", hold.id, [signature])
            with pytest.raises(Conflict, match=f"{hung} may not know that they ended"):
                client.delete_ledger("held")
        finally:
            os.kill(members.pid(hung), signal.SIGCONT)
        members.until_whole()
        client.delete_ledger("held")
