"""Calls whose answer is lost are sent again, and act on nothing that came in between."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import aiohttp
import pytest
from aiohttp import web

from stele.client import (
    Client,
    DeletionProtected,
    Gone,
    NotFound,
    OutcomeUnknown,
    Put,
    ServerFailed,
    SteleError,
    Update,
    Write,
)
from tests.client.conftest import url_of
from tests.client.refused import outcomes_of
from tests.client.served import drop, serving
from tests.cluster.cluster import Cluster

Meanwhile = Callable[[], Awaitable[object]]


class Lossy:
    """Passes requests on to a node, and loses the answer to the first one with `method`."""

    def __init__(self, node: str, session: aiohttp.ClientSession) -> None:
        self._node = node
        self._session = session
        self.method = ""
        self.meanwhile: Meanwhile | None = None
        self.sent = 0

    def lose(self, method: str, meanwhile: Meanwhile | None = None) -> None:
        self.method, self.meanwhile, self.sent = method, meanwhile, 0

    async def handle(self, request: web.Request) -> web.StreamResponse:
        headers = {name: value for name, value in request.headers.items() if name != "Host"}
        url = self._node + request.path_qs
        async with self._session.request(
            request.method, url, data=await request.read(), headers=headers
        ) as answer:
            body = await answer.read()
        if request.method == self.method:
            self.sent += 1
            if self.sent == 1:
                if self.meanwhile is not None:
                    await self.meanwhile()
                return drop(request)
        kept = {
            name: value for name, value in answer.headers.items() if name.startswith(("Stele-", "X-Stele-"))
        }
        return web.Response(status=answer.status, body=body, headers=kept)


@asynccontextmanager
async def lossy(cluster: Cluster) -> AsyncIterator[tuple[Lossy, Client, Client]]:
    """What loses answers, a client behind it, and somebody else's client."""
    async with aiohttp.ClientSession() as session, Client(url_of(cluster)) as other:
        between = Lossy(cluster.nodes()[0].http, session)
        async with serving(between.handle) as url, Client(url, only_these=True) as client:
            yield between, client, other


@pytest.mark.system
async def test_a_repeated_drop_leaves_the_next_table_of_that_name(single: Cluster, ledger: str) -> None:
    async with lossy(single) as (between, client, other):
        before = await client.ledger(ledger).table("cars")
        between.lose("DELETE", lambda: other.ledger(ledger).create_table("cars"))
        dropped = await client.ledger(ledger).drop_table("cars")
        assert between.sent == 2
        assert (dropped.id, dropped.state) == (before.id, "dropped")
        now = await other.ledger(ledger).table("cars")
        assert (now.state, now.id != before.id) == ("active", True)
        await client.ledger(ledger).drop_table("cars")
        with pytest.raises(Gone):
            await client.ledger(ledger).drop_table("cars")


async def test_a_repeated_drop_leaves_the_next_index_of_that_name(single: Cluster, ledger: str) -> None:
    async with lossy(single) as (between, client, other):
        here = client.ledger(ledger)
        await here.create_index("cars", "by_plate", ["plat"])
        between.lose("DELETE", lambda: other.ledger(ledger).create_index("cars", "by_plate", ["plate"]))
        await here.drop_index("cars", "by_plate")
        assert between.sent == 2
        assert [each.fields for each in await here.indexes("cars")] == [["plate"]]
        await here.drop_index("cars", "by_plate")
        with pytest.raises(NotFound):
            await here.drop_index("cars", "by_plate")


async def test_settings_are_not_sent_again_after_a_lost_answer(single: Cluster, ledger: str) -> None:
    """A second execution could undo what others have set since the first one."""
    async with lossy(single) as (between, client, other):
        here, there = client.ledger(ledger), other.ledger(ledger)
        between.lose("PUT", lambda: there.set_retention("cars", keep_days=0, erase_after_days=None))
        with pytest.raises(OutcomeUnknown):
            await here.set_retention("cars", keep_days=0, erase_after_days=1)
        assert (between.sent, (await there.retention("cars")).erase_after_days) == (1, None)
        between.lose("PUT", lambda: other.create_ledger(ledger, deletion_protection=True))
        with pytest.raises(OutcomeUnknown):
            await client.create_ledger(ledger, deletion_protection=False)
        assert (between.sent, (await there.info()).deletion_protection) == (1, True)


async def test_a_repeated_deletion_leaves_the_next_ledger_of_that_name(single: Cluster) -> None:
    async with lossy(single) as (between, client, other):
        for meanwhile in (None, lambda: other.create_ledger("repeated", deletion_protection=False)):
            await client.create_ledger("repeated", deletion_protection=False)
            between.lose("DELETE", meanwhile)
            await client.delete_ledger("repeated")
            assert between.sent == 2
        assert (await other.ledger("repeated").info()).name == "repeated"
        await client.create_ledger("repeated", deletion_protection=True)
        with pytest.raises(DeletionProtected):
            await client.delete_ledger("repeated")
        with pytest.raises(NotFound):
            await client.delete_ledger("never")


async def test_repeated_writes_and_creations_happen_once(single: Cluster, ledger: str) -> None:
    async with lossy(single) as (between, client, other):
        here = client.ledger(ledger)
        between.lose("PUT")
        assert (await here.put("cars", "a", {})).version == 0
        between.lose("DELETE", lambda: other.ledger(ledger).put("cars", "a", {"new": True}))
        assert (await here.delete("cars", "a")).version == 1
        assert (await here.get("cars", "a")).data == {"new": True}
        between.lose("PUT")
        table = await here.create_table("bikes")
        assert (table.state, between.sent) == ("active", 2)
        assert await here.create_table("bikes") == table
        between.lose("PUT")
        made = await client.create_ledger(f"{ledger}b")
        assert (made.size, between.sent) == (1, 2)


async def test_a_member_removed_by_an_attempt_without_answer_is_removed(single: Cluster) -> None:
    async with lossy(single) as (between, client, _):
        await client.add_member("n8", zone="z", raft="127.0.0.1:3", http="127.0.0.1:4")
        between.lose("DELETE")
        await client.remove_member("n8")
        with pytest.raises(NotFound):
            await client.remove_member("n8")


async def test_a_write_whose_connection_broke_may_have_happened() -> None:
    """Although nothing accepts connections afterwards."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        server.close()
        writer.transport.abort()

    server = await asyncio.start_server(answer, "127.0.0.1")
    host, port = server.sockets[0].getsockname()
    async with Client(f"http://{host}:{port}", only_these=True, timeout_s=1) as client:
        books = client.ledger("books")
        with pytest.raises(ServerFailed):
            await books.get("cars", "a")
        with pytest.raises(OutcomeUnknown) as failed:
            await books.put("cars", "a", {})
        assert failed.value.may_have_happened


async def test_a_statement_whose_answer_is_lost_writes_once(single: Cluster, ledger: str) -> None:
    async with lossy(single) as (between, client, other):
        shop = client.ledger(ledger)
        between.lose("POST")
        (inserted,) = await shop.query("INSERT INTO cars VALUE {'n': 1}")
        assert between.sent == 2
        between.lose("POST", lambda: other.ledger(ledger).query("UPDATE cars SET n = n * 10"))
        assert await shop.query("UPDATE cars SET n = n + 1") == [inserted]
        assert await shop.query("SELECT VALUE n FROM cars") == [20]
        first = await shop.query("UPDATE cars SET n = n + 1", idempotency_key="once")
        assert await shop.query("UPDATE cars SET n = n + 1", idempotency_key="once") == first
        assert await shop.query("SELECT VALUE n FROM cars") == [21]
        between.lose("POST")
        with pytest.raises(SteleError):
            await shop.query("CREATE TABLE boats")
        assert between.sent == 1


async def test_a_refusal_in_a_repeated_batch_is_not_certain(single: Cluster, ledger: str) -> None:
    async with lossy(single) as (between, client, _):
        writes = [Write([Put("cars", "new", {})]), Write([Update("cars", "none", add={"n": 1})])]
        between.lose("POST")
        written, refused = await outcomes_of(client.ledger(ledger).write_many(writes))
        assert (written.revisions[0].version, refused.may_have_happened) == (0, True)
        assert not (await outcomes_of(client.ledger(ledger).write_many(writes[1:])))[0].may_have_happened
