"""Today's nodes neither stop the correct programs of earlier clients, nor hide warnings from them."""

from pathlib import Path

import pytest

from stele.client import BlockingClient, QueryNotice
from stele.wire.acts import ONLY_READABLE
from stele.wire.notices import is_notice
from tests.house.tree import ROOT
from tests.node.served import ServedNode
from tests.releases import PREVIOUS, python, tree_of

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.mark.parametrize("release", [PREVIOUS, "today"])
def test_a_program_that_stops_at_warnings(node, release):
    tree = ROOT if release == "today" else tree_of(release)
    python(tree, Path(__file__).parent / "programs/careful.py", node.url, node.ledger(release))


def test_notices_reach_the_program(node):
    name = node.ledger("notices")
    statement = "SELECT * FROM cars AS c WHERE c.log.level = 1"
    with BlockingClient(node.url) as client:
        ledger = client.ledger(name)
        ledger.put("cars", "a", {"log.level": 1})
        with pytest.warns(QueryNotice):
            (notice,) = ledger.query(statement).warnings
        with pytest.warns(QueryNotice):
            assert not [*ledger.rows(statement)]
    response = node.ask("POST", f"/v1/ledgers/{name}/query", {"statement": statement})
    assert response.json["notices"] == [notice]


def test_restricted_grants_are_no_mistake():
    assert is_notice(ONLY_READABLE)


def test_a_hold_with_too_long_a_reason_is_refused(node):
    path = f"/v1/ledgers/{node.ledger('held')}/tables/cars/holds"
    refused = node.ask("POST", path, {"reason": "x" * 5_000}).json
    assert (refused["field"], "1000 characters" in refused["detail"]) == ("reason", True)
