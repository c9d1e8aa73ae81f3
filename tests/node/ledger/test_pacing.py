"""Small writes have priority over background work."""

import asyncio

import pytest
from msgspec.structs import replace

from consensus.state_machine import Backlog
from node.ledger import pacing
from node.ledger.committer import Committer, Overloaded
from tests.node.ledger.test_committer import HeldProposer, PromptProposer, command, large

pytestmark = pytest.mark.virtual_time

CHUNK_SIZE_BYTES = 700_000


def uploading(committer, chunks, size_bytes=CHUNK_SIZE_BYTES):
    is_small = size_bytes < CHUNK_SIZE_BYTES
    return asyncio.gather(
        *[committer.commit_step(large(size_bytes), is_small=is_small) for _ in range(chunks)]
    )


def entries(proposer):
    return [names for names, _ in proposer.proposed]


async def after_a_payment():
    proposer = HeldProposer()
    committer = Committer(proposer)
    paid = committer.submit(chunk("paid", 1))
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


def chunk(name, documents):
    return replace(large(1), ledger=name, operations=large(500).operations * documents)


async def test_a_load_has_one_small_entry_in_flight_while_clients_write():
    proposer, committer = await after_a_payment()
    assert committer.pacing.seal_keys(4_000) == 4_000
    for name in "abc":
        await committer.submit_patiently(chunk(name, committer.pacing.portion(500)))
    await asyncio.sleep(0.01)
    for _ in range(40):
        committer.submit(chunk("payment", 1))
    await asyncio.sleep(0.01)
    assert entries(proposer) == [["a"], ["payment"] * 40]
    assert committer.pacing.seal_keys(4_000) == 500
    await asyncio.sleep(2 * pacing.RECENT_S)
    assert committer.pacing.portion(500) == 500
    proposer.answer(0)
    await asyncio.sleep(0.01)
    assert entries(proposer)[2:] == [["b", "c"]]


async def test_background_work_does_not_yield_to_itself_or_to_the_node():
    committer = Committer(PromptProposer())
    await committer.commit_step(chunk("load", 1))
    await committer.submit(chunk("$system", 1))
    assert not committer.pacing.is_yielding


async def test_a_backlog_first_delays_loads_and_then_refuses_writes():
    proposer, backlog = PromptProposer(), Backlog.RAISED
    committer = Committer(proposer, pacing=pacing.Pacing(lambda: backlog))
    load = asyncio.create_task(committer.commit_step(chunk("load", 1)))
    await asyncio.sleep(1)
    await committer.submit(chunk("payment", 1))
    backlog = Backlog.HIGH
    with pytest.raises(Overloaded):
        committer.submit(chunk("refused", 1))
    backlog = Backlog.NONE
    await asyncio.wait_for(load, 0.1)
    assert proposer.ledgers == ["payment", "load"]
    backlog = Backlog.HIGH
    await asyncio.wait_for(committer.commit_step(chunk("slowed", 1)), pacing.BACKLOG_WAIT_S_MAX + 1)
