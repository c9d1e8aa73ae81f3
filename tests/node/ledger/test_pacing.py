"""Small writes have priority over the chunks of files."""

import asyncio

import pytest

from node.ledger import pacing
from node.ledger.committer import Committer
from node.ledger.pacing import Pacer
from tests.node.ledger.test_committer import HeldProposer, command, large

pytestmark = pytest.mark.virtual_time

CHUNK_SIZE_BYTES = 700_000


def uploading(committer, chunks, size_bytes=CHUNK_SIZE_BYTES):
    pacer = Pacer(committer)
    return asyncio.gather(*[pacer.commit(large(size_bytes), size_bytes) for _ in range(chunks)])


def entries(proposer):
    return [names for names, _ in proposer.proposed]


async def after_a_payment():
    proposer = HeldProposer()
    committer = Committer(proposer)
    paid = committer.submit(command("paid"))
    await asyncio.sleep(0)
    proposer.answer(0)
    await paid
    proposer.proposed.clear()
    return proposer, committer


async def test_a_payment_waits_for_one_chunk_at_most_and_uploads_go_on():
    proposer, committer = await after_a_payment()
    upload = uploading(committer, 2)
    await asyncio.sleep(0.04)
    payment = committer.submit(command("payment"))
    proposer.answer(0)
    await asyncio.sleep(0.01)
    assert entries(proposer) == [["big"], ["payment"]]
    proposer.answer(1)
    await payment
    await asyncio.sleep(pacing.PAUSE_S_MAX)
    proposer.answer(2)
    assert len(await upload) == 2


async def test_chunks_are_pipelined_without_other_writes():
    proposer, committer = await after_a_payment()
    await asyncio.sleep(2 * pacing.RECENT_S)
    upload = uploading(committer, 2)
    await asyncio.sleep(0.01)
    assert entries(proposer) == [["big"], ["big"]]
    proposer.answer(0)
    proposer.answer(1)
    await upload


async def test_small_files_share_an_entry():
    proposer, committer = await after_a_payment()
    upload = uploading(committer, 3, size_bytes=10_000)
    await asyncio.sleep(0.01)
    assert entries(proposer) == [["big"] * 3]
    proposer.answer(0)
    await upload
