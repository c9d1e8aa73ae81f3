"""Who wrote a revision and why: principals and contexts, through the client and a node."""

from contextlib import aclosing
from copy import deepcopy

import pytest

from node.service import authors
from node.upkeep.retention_expiry import EXPIRY_INTERVAL_S
from stele.client import Client, Invalid, Put, TrustPolicy, VerificationFailed, Write
from stele.rules.system import CONTEXTS_TABLE
from tests.node.guarded import Guarded
from tests.waiting import eventually_async

WHY = {"user": "Zoë\x7f\r\n🙂", "ticket": 17}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Guarded(tmp_path_factory.mktemp("authors"), {"access_control": True}) as served:
        yield served


@pytest.fixture(scope="module")
def token(node):
    return node.token("clerk", "admin")


@pytest.fixture
async def ledger(node, token):
    async with Client(node.url, token=token, trust=TrustPolicy.on_first_use()) as client:
        name = f"people{len(await client.ledgers())}"
        await client.create_ledger(name)
        await client.ledger(name).create_table("people")
        yield client.ledger(name)


async def authors_of(ledger, **options):
    return [(each.principal, each.context) async for each in ledger.history("people", "p", **options)][::-1]


async def test_every_kind_of_write_records_its_context(ledger):
    why = ledger.with_context(WHY)
    await ledger.put("people", "p", {"n": 0})
    await why.put("people", "p", {"n": 1})
    await why.update("people", "p", add={"n": 1})
    assert len((await why.write([Put("people", "p", {"n": 3})])).revisions) == 1
    await why.write_many([Write([Put("people", "p", {"n": n})]) for n in (4, 5)])
    await why.transact(lambda transaction: transaction.put("people", "p", {"n": 6}))
    assert await why.query("UPDATE people SET n = 7") == [{"documentId": "p"}]
    assert [row async for row in why.rows("UPDATE people SET n = 8")] == [{"documentId": "p"}]
    await why.delete("people", "p")
    await why.with_context(None).put("people", "p", {"n": 10})

    expected = [("clerk", None), *[("clerk", WHY)] * 9, ("clerk", None)]
    assert await authors_of(ledger) == await authors_of(ledger, verify=False) == expected
    rows = await ledger.query("SELECT VALUE h.metadata FROM history(people) AS h", verify=False)
    assert [(each["principal"], each.get("context")) for each in rows] == expected
    for tables in ((), ("people",)):
        found = []
        async with aclosing(ledger.changes(*tables, from_seq=2)) as changes:
            async for change in changes:
                written = [each for each in change.revisions if each.table != "$tables"]
                found += [(change.principal, change.context) for _ in written]
                if len(found) >= len(expected):
                    break
        assert found == expected
    assert [each.name for each in await ledger.tables()] == ["people"]


async def test_an_erased_context_leaves_the_revision_proved(ledger):
    written = await ledger.with_context(WHY).put("people", "p", {"n": 1}, idempotency_key="once")
    assert await ledger.with_context(WHY).put("people", "p", {"n": 1}, idempotency_key="once") == written
    erasure = await ledger.erase(CONTEXTS_TABLE, written.tx, "all", reason="asked for")
    (revision,) = [each async for each in ledger.history("people", "p")]
    assert (revision.data, revision.context, revision.context_erased) == ({"n": 1}, None, erasure.seq)


async def test_a_filtered_stream_has_the_erasures_of_its_contexts_and_no_others(node, ledger):
    await ledger.create_table("others")
    writer = ledger.with_context(WHY)
    txs = [(await writer.put(table, key, {})).tx for table in ("people", "others") for key in "ab"]
    for table, tx in (("people", txs[0]), ("others", txs[2])):
        await ledger.erase(CONTEXTS_TABLE, tx, "all", reason="asked for")
        await ledger.erase(table, "b", "all", reason="asked for")
    last, erased = await ledger.put("people", "last", {}), []
    token = node.token("follower", "reader", ledger=ledger.name, table="people")
    async with (
        Client(node.url, token=token) as client,
        aclosing(client.ledger(ledger.name).changes("people", from_seq=0)) as changes,
    ):
        while (change := await anext(changes)).seq < last.seq:
            erased += [(change.erasure.table, change.erasure.key)] if change.erasure else []
    assert erased == [(CONTEXTS_TABLE, txs[0]), ("people", "b"), (CONTEXTS_TABLE, txs[1])]


async def test_a_query_does_not_count_the_erasures_of_a_forbidden_table(node, ledger):
    statement = f"SELECT * FROM history('{(await ledger.create_table('others')).id}') LIMIT 0"  # noqa: S608
    await ledger.put("others", "k", {})
    await ledger.erase("others", "k", "all", reason="asked for")
    assert (await ledger.query(statement)).erased == 1
    token = node.token("outsider", "reader", ledger=ledger.name, table="people")
    async with Client(node.url, token=token) as client:
        assert (await client.ledger(ledger.name).query(statement)).erased == 0


async def test_a_role_on_one_table_suffices_and_shows_no_statements(node, ledger):
    token = node.token("nurse", "reader", "writer", ledger=ledger.name, table="people")
    async with Client(node.url, token=token, trust=TrustPolicy.on_first_use()) as client:
        own = client.ledger(ledger.name).with_context(WHY)
        await own.put("people", "p", {"n": 1})
        await ledger.query("UPDATE people SET n = 2")
        assert await authors_of(own) == [("nurse", WHY), (None, None)]
        assert await authors_of(own, verify=False) == [("nurse", WHY), ("clerk", None)]


@pytest.mark.parametrize("lie", [(b'"clerk"', b'"other"'), (b"17", b"18")])
async def test_a_forged_author_is_refused(ledger, monkeypatch, lie):
    await ledger.with_context(WHY).put("people", "p", {"n": 1})
    honest = authors.author_members
    monkeypatch.setattr(authors, "author_members", lambda *given: honest(*given).replace(*lie))
    with pytest.raises(VerificationFailed):
        await authors_of(ledger)


async def test_a_context_is_never_dropped_silently(node, token, ledger):
    why, size = ledger.with_context(WHY), (await ledger.info()).size
    for refused in (why.create_table("t"), why.query("CREATE TABLE t"), why.bulk([b'{"data":{}}'])):
        with pytest.raises(Invalid):
            await refused
    for context in ("text", {"long": "x" * 2048}):
        with pytest.raises(Invalid):
            ledger.with_context(context)
    for header in ("", "[]", "{", '{"a":1,"a":2}', '{"long":"' + "x" * 2048 + '"}'):
        path = f"{ledger.path}/tables/people/documents/p"
        assert node.send(token, "PUT", path, {}, **{"Stele-Context": header}).slug == "invalid-header"
    assert [each async for each in ledger.scan("people")] == []
    assert (await ledger.info()).size <= size + 1  # A seal.


async def test_a_context_goes_with_the_last_content_of_its_transaction(ledger):
    why = ledger.with_context(WHY)
    await why.write([Put("people", key, {"n": 1}) for key in "pq"])
    held = await why.put("people", "p", {"n": 2})
    await ledger.place_hold(CONTEXTS_TABLE, key=held.tx, reason="a case")
    await why.put("people", "p", {"n": 3})
    await why.delete("people", "p")
    await ledger.erase("people", "p", "all", reason="asked for")
    assert [context for _, context in await authors_of(ledger)] == [WHY, WHY, None, None]
    await ledger.erase("people", "q", "all", reason="asked for")
    assert [context for _, context in await authors_of(ledger)] == [None, WHY, None, None]


async def test_expiry_spares_a_held_document_and_its_context(node, ledger, monkeypatch):
    await ledger.create_table("lasting")
    # Only the expiry of the contexts themselves erases the last one.
    for table, key in (("people", "p"), ("people", "unheld"), ("lasting", "k")):
        await ledger.with_context(WHY).put(table, key, {})
    await ledger.place_hold("people", key="p", reason="case 17")
    for table in (CONTEXTS_TABLE, "people"):
        await ledger.set_retention(table, keep_days=0, erase_after_days=1)
    monkeypatch.setattr("node.upkeep.retention_expiry.DAY_US", -1_000_000)
    node.advance(EXPIRY_INTERVAL_S)

    async def only_the_held_remain():
        found = [await ledger.query(f"SELECT * FROM {each}") for each in (CONTEXTS_TABLE, "people")]  # noqa: S608
        return [(len(rows), rows.erased) for rows in found] == [(1, 2), (1, 1)]

    await eventually_async(only_the_held_remain, "the other contents have expired")
    assert await authors_of(ledger) == [("clerk", WHY)]


async def test_each_transaction_of_a_batch_has_its_own_context(ledger):
    large = {"data": {"x": 1}, "operations": [{"data": {"y": "é" * 900}}]}
    contexts = [WHY, None, {}, *[large] * 20]
    writes = [Write([Put("people", "p", {"n": n})], context=each) for n, each in enumerate(contexts)]
    await ledger.with_context({"common": True}).write_many(writes)
    history = [each async for each in ledger.history("people", "p")][::-1]
    assert [each.context for each in history] == [WHY, {"common": True}, *contexts[2:]]
    assert [each.data for each in history] == [{"n": n} for n in range(len(contexts))]


async def test_a_repeat_keeps_the_context_of_the_committed_attempt(ledger):
    first = Write([Put("people", "p", {"n": 1})], idempotency_key="k1", context=WHY)
    (committed,) = await ledger.write_many([first])
    for context in (WHY, {"other": 1}, None):
        assert (await ledger.write_many([first._replace(context=context)]))[0].seq == committed.seq
    assert (await ledger.write(first.operations, idempotency_key="k1")).seq == committed.seq
    alone = await ledger.write(first.operations, idempotency_key="k2")
    assert (await ledger.write_many([first._replace(idempotency_key="k2")]))[0].seq == alone.seq
    assert await authors_of(ledger) == [("clerk", WHY), ("clerk", None)]


@pytest.mark.parametrize("context", [{"x": "x" * 2041}, [], "why"])
async def test_a_bad_context_refuses_the_whole_batch(ledger, context, monkeypatch):
    good = Write([Put("people", "p", {})], context={"x": "x" * 2040})
    with pytest.raises(Invalid):
        await ledger.write_many([good, good._replace(context=context)])
    monkeypatch.setattr("stele.client.documents.batches.checked_context", lambda given: given)
    with pytest.raises(Invalid) as refused:
        await ledger.write_many([good, good._replace(context=context)])
    assert refused.value.problem.field == "transactions[1].context"
    assert (await ledger.write_many([good]))[0].revisions[0].version == 0


def test_a_write_with_a_context_is_still_a_tuple_of_four():
    write = Write([], (), 7, "k", context=WHY)
    assert tuple(write) == ([], (), 7, "k")
    assert deepcopy(write).context == write._replace(read_seq=8).context == WHY
    assert Write._make(write).context is None
