"""Today's nodes neither stop the correct programs of earlier clients, nor hide warnings from them."""

from pathlib import Path

import aiohttp
import pytest

from stele.client import BlockingClient, QueryNotice
from stele.wire.acts import ONLY_READABLE
from stele.wire.notices import is_notice
from tests.house.tree import ROOT
from tests.node.served import ServedNode
from tests.releases import PREVIOUS, V0_2, python, tree_of

pytestmark = pytest.mark.system

KEY = "id STRING PRIMARY KEY"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.mark.parametrize("release", [PREVIOUS, "today"])
def test_a_program_that_stops_at_warnings(node, release):
    tree = ROOT if release == "today" else tree_of(release)
    python(tree, Path(__file__).parent / "programs/careful.py", node.url, node.ledger(release))


@pytest.mark.parametrize(("version", "member"), [("0.5.0", "warnings"), ("0.6.0", "notices")])
def test_notices_reach_the_program(node, version, member):
    headers, name = {"User-Agent": f"stele-python/{version}"}, node.ledger(member)
    statement = "SELECT * FROM cars AS c WHERE c.log.level = 1"
    with BlockingClient(node.url, headers=headers) as client:
        ledger = client.ledger(name)
        ledger.put("cars", "a", {"log.level": 1})
        with pytest.warns(QueryNotice):
            (notice,) = ledger.query(statement).warnings
        with pytest.warns(QueryNotice):
            assert not [*ledger.rows(statement)]
    response = node.ask("POST", f"/v1/ledgers/{name}/query", {"statement": statement}, headers=headers)
    assert response.json[member] == [notice]


def test_restricted_grants_are_no_mistake():
    assert is_notice(ONLY_READABLE)


async def test_a_plain_aiohttp_program_is_warned_of_each_shortened_declaration(node):
    tables, keyed = f"{node.url}/v1/ledgers/{node.ledger('plain')}/tables", {"fields": [KEY]}
    async with aiohttp.ClientSession() as session:

        async def ask(method, path, body=None, **headers):
            async with session.request(method, tables + path, json=body, headers=headers) as response:
                assert response.ok
                return '"primary_key"' in await response.text(), "Warning" in response.headers

        assert await ask("PUT", "/simple", {"fields": ["n INT"]}) == await ask("GET", "") == (False, False)
        for request in (("PUT", "/d", keyed), ("PATCH", "/d", keyed), ("GET", "/d"), ("GET", "")):
            assert await ask(*request) == (False, True), request
            assert await ask(*request, **{"User-Agent": "mine"}) == (True, False), request
        assert await ask("DELETE", "/d") == (False, True)
        hold = {"release_keys": [], "release_quorum": 0, "reason": "SECRET"}
        async with session.post(f"{tables}/cars/holds", json=hold) as response:
            assert "salt" in await response.json()


def test_the_client_of_0_2_reads_a_table_with_a_key(node):
    name = node.ledger("keyed")
    assert node.ask("PUT", f"/v1/ledgers/{name}/tables/d", {"fields": [KEY]}).status == 201
    program = f"""from stele.client import BlockingClient
with BlockingClient({node.url!r}) as client:
    ledger = client.ledger({name!r})
    print(ledger.table("d").declaration.fields[0].name, len(ledger.tables()))"""
    assert python(tree_of(V0_2), "-c", program).split() == ["id", "2"]


def test_a_hold_is_concealed_or_its_response_warns(node):
    path = f"/v1/ledgers/{node.ledger('held')}/tables/cars/holds"
    headers = {"User-Agent": "Python/3.11 aiohttp/3.14.0", "Content-Type": "application/json"}
    for body, is_plain in (
        (b'{"release_keys":[],"release_quorum":0,"reason":"SECRET"}', True),
        (b'{"reason":"SECRET","release_keys":[],"release_quorum":0}', False),
    ):
        placed = node.ask("POST", path, body, headers=headers)
        assert (placed.status, "salt" not in placed.json, "Warning" in placed.headers) == (
            201,
            is_plain,
            is_plain,
        )
    refused = node.ask("POST", path, {"reason": "x" * 5_000}).json
    assert (refused["field"], "1000 characters" in refused["detail"]) == ("reason", True)
