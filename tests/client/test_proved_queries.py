"""Answers to queries that the client works out itself, with servers between it and a real node that lie."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
import pytest
from aiohttp import web

from stele.client import Client, Invalid, Ledger, Rollback, TrustPolicy, VerificationFailed
from stele.client.documents.signed_statements import operations_of
from stele.client.queries.proved_rows import proved_rows
from tests.client.conftest import url_of
from tests.client.served import serving
from tests.cluster.cluster import Cluster

Lie = Callable[[str, dict[str, Any]], None]
"""Changes the JSON of an answer to a request with this path."""

CARS: dict[str, dict[str, Any]] = {
    "a": {"make": "Saab", "year": 1998},
    "b": {"make": "Volvo", "year": 2011},
    "c": {"make": "Saab"},
}


@asynccontextmanager
async def asking(single: Cluster, ledger: str, lie: Lie = lambda path, answer: None) -> AsyncIterator[Ledger]:
    async with aiohttp.ClientSession(auto_decompress=False) as node:

        async def pass_on(request: web.Request) -> web.StreamResponse:
            async with node.request(
                request.method, url_of(single) + str(request.rel_url), data=await request.read()
            ) as answer:
                body = await answer.json(content_type=None)
                lie(request.path, body)
                return web.json_response(body, status=answer.status)

        async with (
            serving(pass_on) as url,
            Client(url, trust=TrustPolicy(single.verifier_key), only_these=True) as client,
        ):
            yield client.ledger(ledger)


@pytest.fixture
async def cars(single: Cluster, ledger: str) -> str:
    async with Client(url_of(single)) as client:
        for key, car in CARS.items():
            await client.ledger(ledger).put("cars", key, car)
    return ledger


@pytest.mark.system
async def test_rows_of_any_query(single: Cluster, cars: str) -> None:
    async with asking(single, cars) as ledger:
        for statement, rows in {
            "SELECT make, COUNT(*) AS n FROM cars GROUP BY make ORDER BY make": [
                {"make": "Saab", "n": 2},
                {"make": "Volvo", "n": 1},
            ],
            "SELECT id, make FROM cars BY id WHERE id IN ('b', 'x', '/')": [{"id": "b", "make": "Volvo"}],
            "SELECT VALUE c.year FROM cars AS c WHERE NOT EXISTS (SELECT 1 FROM default) ORDER BY year": [
                1998,
                2011,
                None,
            ],
            "SELECT VALUE MAKE FROM cars AS Cars LIMIT 1": ["Saab"],
        }.items():
            assert await ledger.query(statement, verify=True) == rows == await ledger.query(statement)
        before = await ledger.put("cars", "a", {"make": "Tatra"})
        first = "SELECT VALUE make FROM cars BY id WHERE id = ?"
        assert await ledger.query(first, "a", verify=True) == ["Tatra"]
        assert await ledger.query(first, "a", verify=True, as_of_seq=before.seq - 1) == ["Saab"]
        assert await ledger.query(first, "a", verify=True, as_of=before.at) == ["Tatra"]


async def test_what_cannot_be_proved_is_refused(single: Cluster, cars: str) -> None:
    async with Client(url_of(single), trust=TrustPolicy(single.verifier_key)) as client:
        ledger = client.ledger(cars)
        for statement in (
            "DELETE FROM cars",
            "EXPLAIN SELECT * FROM cars",
            "SELECT * FROM history(cars)",
            "SELECT * FORM cars",
            "SELECT * FROM cars WHERE make = ?",
        ):
            with pytest.raises(Invalid):
                await ledger.query(statement, verify=True)
        assert len(await ledger.query("SELECT * FROM cars")) == 3
        await ledger.bulk((b'{"key":"k%d","data":{}}' % n for n in range(1000)), table="default")
        with pytest.raises(Invalid, match="more than 1000 documents"):
            await ledger.query("SELECT d FROM default AS d, cars AS c", verify=True)


async def test_rows_that_do_not_follow_from_the_documents(single: Cluster, cars: str) -> None:
    def lie(path: str, answer: dict[str, Any]) -> None:
        if path.endswith("/query"):
            answer["rows"] = [{"make": "Lada"}]

    async with asking(single, cars, lie) as ledger:
        statement = "SELECT make FROM cars WHERE year > 2000"
        assert await ledger.query(statement) == [{"make": "Lada"}]
        assert await ledger.query(statement, verify=True) == [{"make": "Volvo"}]


async def test_documents_that_are_not_in_the_journal(single: Cluster, cars: str) -> None:
    def lie(path: str, answer: dict[str, Any]) -> None:
        if path.endswith("/documents/b"):
            answer["data"]["year"] = 1970

    async with asking(single, cars, lie) as ledger:
        with pytest.raises(VerificationFailed):
            await ledger.query("SELECT make FROM cars WHERE year > 2000", verify=True)


async def test_documents_can_be_hidden_unless_the_query_names_them(single: Cluster, cars: str) -> None:
    """The limit that docs/develop/queries.md states."""

    def lie(path: str, answer: dict[str, Any]) -> None:
        if path.endswith("/query"):
            answer["reads"]["cars"] = [key for key in answer["reads"]["cars"] if key != "a"]

    async with asking(single, cars, lie) as ledger:
        assert await ledger.query("SELECT VALUE id FROM cars BY id", verify=True) == ["b", "c"]
        named = "SELECT VALUE id FROM cars BY id WHERE id IN ('a', 'b')"
        assert await ledger.query(named, verify=True) == ["a", "b"]


async def test_an_answer_from_before_what_was_seen(single: Cluster, cars: str) -> None:
    def lie(path: str, answer: dict[str, Any]) -> None:
        if path.endswith("/query"):
            answer["read_seq"] -= 1

    async with asking(single, cars, lie) as ledger:
        await ledger.get("cars", "a")
        with pytest.raises(Rollback):
            await ledger.query("SELECT * FROM cars", verify=True)


async def test_documents_named_twice(single: Cluster, cars: str) -> None:
    def lie(path: str, answer: dict[str, Any]) -> None:
        if path.endswith("/query"):
            answer["reads"]["cars"] *= 2

    async with asking(single, cars, lie) as ledger:
        assert await ledger.query("SELECT SUM(year) AS s FROM cars", verify=True) == [{"s": 4009}]


async def test_a_past_from_before_what_was_seen(single: Cluster, cars: str) -> None:
    """As of a time, an old checkpoint proves an old document: only the one seen before refutes it."""
    old: dict[str, Any] = {}

    def lie(path: str, answer: dict[str, Any]) -> None:
        if path.endswith("/documents/a") and "proof" in answer:
            old.update({} if old else answer)
            answer.clear()
            answer.update(old)

    async with asking(single, cars, lie) as ledger:
        first = await ledger.get("cars", "b")
        assert (await ledger.get("cars", "a", as_of=first.at)).data["make"] == "Saab"
        written = await ledger.put("cars", "a", {"make": "Tatra"})
        with pytest.raises(Rollback):
            await ledger.query("SELECT VALUE make FROM cars", verify=True, as_of=written.at)


@pytest.mark.parametrize("keys", [[], ["a"]])
async def test_an_invented_table_in_place_of_a_missing_field(
    single: Cluster, cars: str, keys: list[str]
) -> None:
    def lie(path: str, answer: dict[str, Any]) -> None:
        if path.endswith("/query"):
            answer["reads"]["owner"] = keys

    async with asking(single, cars) as ledger:
        assert await ledger.query("SELECT make FROM cars WHERE owner IS NOT MISSING", verify=True) == []
    async with asking(single, cars, lie) as ledger:
        with pytest.raises(VerificationFailed, match="'owner', which does not exist"):
            await ledger.query("SELECT make FROM cars WHERE owner IS NOT MISSING", verify=True)


async def test_a_verified_query_spells_its_tables_exactly(single: Cluster, cars: str) -> None:
    """A compromised leader could create the table CARS, which no approval rule of cars covers."""
    async with asking(single, cars) as ledger:
        with pytest.raises(Invalid, match="spell tables exactly"):
            await ledger.query("SELECT make FROM CARS", verify=True)


async def test_a_table_whose_name_differs_only_in_case(single: Cluster, cars: str) -> None:
    def lie(path: str, answer: dict[str, Any]) -> None:
        if path.endswith("/query"):
            del answer["reads"]["cars"]

    async with Client(url_of(single)) as client:
        await client.ledger(cars).create_table("Cars")
        await client.ledger(cars).put("Cars", "b", {"make": "Lada"})
    statement = "SELECT VALUE make FROM {} BY id WHERE id = 'b'"
    async with asking(single, cars) as ledger:
        for name, make in (("cars", "Volvo"), ("Cars", "Lada")):
            assert await ledger.query(statement.format(name), verify=True) == [make]
    async with asking(single, cars, lie) as ledger:
        with pytest.raises(VerificationFailed, match="another table than 'cars'"):
            await ledger.query(statement.format("cars"), verify=True)


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT (SELECT VALUE x.o.n FROM other AS x) AS n FROM orders AS o GROUP BY o.n GROUP AS other",
        "SELECT VALUE n FROM orders WHERE EXISTS(other)",
        "SELECT VALUE SIZE(other) FROM orders",
        "SELECT VALUE c FROM orders AS o, o.lists AS other, other AS c",
        "SELECT VALUE k FROM orders AS other, UNPIVOT other AS v AT k",
        "SELECT VALUE x.n FROM (SELECT * FROM orders) AS other, other AS x",
    ],
)
async def test_a_new_table_replaces_no_variable_or_field(statement: str) -> None:
    """An administrator can create and fill it without the approvals that `orders` demands."""

    async def prove(table: str, key: str) -> dict[str, Any]:
        return {"n": 1, "lists": [[2]]} if table == "orders" else {"n": 666, "o": {"n": 666}}

    alone = await proved_rows(statement, [], {"orders": ["k"]}, prove)
    assert await proved_rows(statement, [], {"orders": ["k"], "Orders": []}, prove) == alone
    with_empty = proved_rows(statement, [], {"orders": ["k"], "Other": []}, prove)
    if "UNPIVOT" in statement:
        assert await with_empty == alone
    else:
        with pytest.raises(Invalid, match="'Other' is a table"):
            await with_empty
    for name in ("other", "Other"):
        with pytest.raises(Invalid, match=f"'{name}' is a table"):
            await proved_rows(statement, [], {"orders": ["k"], name: ["k"]}, prove)


async def test_more_tables_change_nothing_of_that() -> None:
    """With some of these, the statement is invalid for other reasons."""

    async def prove(table: str, key: str) -> dict[str, Any]:
        return {"n": 1, "tags": ["paid"], "items": [1], "blocks": []}

    statement = "SELECT VALUE n FROM orders WHERE NOT EXISTS(blocks) AND SIZE(items) > 0 AND 'paid' IN tags"
    decoys = {name: list[str]() for name in ("iTEMS", "Tags", "TAGS")}
    assert await proved_rows(statement, [], {"orders": ["k"]}, prove) == [1]
    with pytest.raises(Invalid, match="'blocks' is a table"):
        await proved_rows(statement, [], {"orders": ["k"], "iTEMS": [], "blocks": []}, prove)
    for others in (decoys, {**decoys, "blocks": []}):
        with pytest.raises(Invalid, match="differ only in case"):
            await proved_rows(statement, [], {"orders": ["k"], **others}, prove)


async def test_a_new_table_supplies_no_value_of_a_signed_statement() -> None:
    async def page(table: str, after: str) -> list[tuple[str, dict[str, Any]]]:
        return [("k", {"n": 1})]

    async def get(table: str, key: str) -> tuple[str, dict[str, Any]]:
        return key, {"n": 1}

    statement = "UPDATE orders SET n = 2 WHERE EXISTS(clearances)"
    assert (await operations_of(statement, [], ["orders"], get, page))[0] == []
    with pytest.raises(Invalid, match="'clearances' is a table"):
        await operations_of(statement, [], ["orders", "clearances"], get, page)
    assert (
        await operations_of(
            "UPDATE orders SET n = clearances OR TRUE", [], ["orders", "clearances"], get, page
        )
    )[0]
