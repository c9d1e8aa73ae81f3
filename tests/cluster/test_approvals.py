"""Approvals on three real nodes: they outlive a leader, and no node writes without them."""

from __future__ import annotations

import asyncio

import aiohttp
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import ApprovalRule, Client, Conflict, Gone, SigningKey, TrustPolicy
from tests.cluster.cluster import Cluster, converged, leader_of

LEDGER = "approvals"
BACK_WITHIN_S = 90.0


async def test_approvals_outlive_the_leader(sound: Cluster) -> None:
    ada, ben = (SigningKey(name, Ed25519PrivateKey.generate()) for name in ("ada", "ben"))
    keys = ada.verifier_key(), ben.verifier_key()
    endpoints, trust = [node.http for node in sound.nodes()], TrustPolicy(sound.verifier_key)
    async with Client(endpoints, trust=trust) as client, aiohttp.ClientSession() as session:
        await client.create_ledger(LEDGER)
        payments = client.ledger(LEDGER)
        await payments.create_table("orders")
        rules = [ApprovalRule("put", 2, keys), ApprovalRule("erase", 2, keys)]
        await payments.set_approval_rules("orders", rules)
        request = await payments.request_put("orders", "1", {"amount": 120})
        assert (await payments.approve(request, ada)).missing == 1

        sound.kill(await leader_of(session, sound))
        assert (await payments.approve(await payments.approval(request.id), ben)).state == "committed"
        document = await payments.get("orders", "1")
        assert (document.data, document.signers) == ({"amount": 120}, keys)
        await converged(session, sound, LEDGER, BACK_WITHIN_S)
        for node in sound.nodes():
            async with Client(node.http) as one:
                with pytest.raises(Conflict, match="approval"):
                    await one.ledger(LEDGER).put("orders", "1", {"amount": 1_000_000})
        with pytest.raises(Conflict, match="approval"):
            await payments.erase("orders", "1", "all", reason="nobody is to know")

        erasure = await payments.request_erasure("orders", "1", reason="asked for")
        for key in (ada, ben):
            await payments.approve(erasure, key)
        with pytest.raises(Gone):
            await payments.get("orders", "1")
        await converged(session, sound, LEDGER)


@pytest.mark.extended
async def test_a_request_ends_when_its_time_has_passed(sound: Cluster) -> None:
    ada = SigningKey("ada", Ed25519PrivateKey.generate())
    async with Client([node.http for node in sound.nodes()]) as client:
        await client.create_ledger("expiring")
        payments = client.ledger("expiring")
        await payments.create_table("orders")
        await payments.set_approval_rules("orders", [ApprovalRule("put", 1, (ada.verifier_key(),))])
        request = await payments.request_put("orders", "1", {"amount": 120}, expires_in_s=1)
        async with asyncio.timeout(BACK_WITHIN_S):
            while (await payments.transaction(request.id)).status == "waiting":  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        assert await payments.approvals() == []
