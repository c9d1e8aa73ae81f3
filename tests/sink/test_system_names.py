"""A user's table from an earlier release is an ordinary one, even with the name of a system table."""

import asyncio
from contextlib import aclosing

import pytest

from stele.client import Client
from stele.sink.batches import Batches
from stele.sink.destination import Progress
from tests.sink.lake import differences, files_with, sink
from tests.sink.test_events import receiver as receiver


@pytest.fixture(autouse=True)
def unreserved(monkeypatch):
    monkeypatch.setattr("storage.apply.catalogue.check_not_reserved", lambda name: None)


@pytest.mark.system
@pytest.mark.parametrize("name", ["_stele_contexts", "_stele_attachments", "_index_roots"])
def test_it_is_copied_and_erased(books, tmp_path, name):
    lake = tmp_path / "lake"
    books.create_table(name)
    for key in ("gone", "kept"):
        books.put(name, key, {"text": f"{key}-content"})
    sink(books, lake, "--table", name)
    books.erase(name, "gone", "all", reason="asked")
    sink(books, lake, "--table", name)
    assert files_with(lake, "kept-content")
    assert not files_with(lake, "gone-content")
    assert differences(books, lake) == {}


def test_its_erasure_is_not_that_of_a_context(books, receiver):
    former = books.create_table("_stele_contexts").id
    books.put("_stele_contexts", "k", {})
    books.drop_table("_stele_contexts")
    tx = books.with_context({"by": "eve"}).put("postings", "p", {}).tx
    first = books.erase(former, "k", "all", reason="asked")
    books.erase("_stele_contexts", tx, "all", reason="asked")
    assert receiver.sink("--from", first.seq).code == 0
    found = {each["data"]["key"]: each["type"] for each in receiver.events}
    assert found == {"k": "document.erased", tx: "context.erased"}


async def test_a_batch_that_is_taken_during_the_lookup_of_a_table_loses_no_erasure(books, node):
    asked, answered = asyncio.Event(), asyncio.Event()
    async with Client(node.url) as client:
        ledger = client.ledger(books.name)
        tx = (await ledger.with_context({"by": "eve"}).put("postings", "p", {})).tx
        last_seq = (await ledger.erase("_stele_contexts", tx, "all", reason="asked")).seq

        class SlowLookup:
            async def changes_as(self, kind, *, from_seq, after=None):
                if from_seq:
                    asked.set()
                    await answered.wait()
                async with aclosing(ledger.changes_as(kind, from_seq=from_seq, after=after)) as changes:
                    async for change in changes:
                        yield change

        async with aclosing(Batches(SlowLookup(), Progress(()), 1 << 20, last_seq)) as batches:
            await asked.wait()
            first = [each.seq for each in await batches.take(0)]
            answered.set()
            second = await batches.take(0)
    assert first == [*range(last_seq)]
    assert [(each.seq, each.erases_context) for each in second] == [(last_seq, True)]
