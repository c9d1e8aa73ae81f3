"""Recursive queries with proofs and in transactions."""

import pytest

from stele.client import BlockingClient, SteleError, TrustPolicy
from tests.client.conftest import url_of

pytestmark = [pytest.mark.system, pytest.mark.filterwarnings("ignore::stele.client.QueryWarning")]

DOWN = (
    "WITH RECURSIVE t (id) AS (SELECT ? UNION SELECT l.id FROM lot l JOIN t ON l.parent = t.id) "
    "SELECT VALUE id FROM t"
)
UP = (
    "WITH RECURSIVE t (id) AS (SELECT ? UNION SELECT l.parent FROM lot l BY k JOIN t ON k = t.id) "
    "SELECT VALUE id FROM t"
)
CHAIN = [f"n{number}" for number in range(41)]


@pytest.fixture(scope="module")
def client(single):
    with BlockingClient(url_of(single), trust=TrustPolicy(single.verifier_key)) as client:
        yield client


def lots(client, name, index):
    client.create_ledger(name)
    ledger = client.ledger(name)
    ledger.query("CREATE TABLE lot (id STRING, parent STRING)")
    ledger.query(f"CREATE {index} INDEX ON lot (parent, id)")
    pairs = [*zip(CHAIN[1:], CHAIN, strict=False), *[(f"x{number}", "x") for number in range(60)]]

    def fill(transaction):
        for key, parent in pairs:
            transaction.put("lot", key, {"id": key, "parent": parent})

    ledger.transact(fill)
    return ledger


def test_a_provable_index_proves_a_trace_complete(client):
    ledger = lots(client, "traced", "UNIQUE PROVABLE")
    for statement, start, expected in ((DOWN, "n0", CHAIN), (UP, "n9", CHAIN[9::-1])):
        found = ledger.query(statement, start, complete=True)
        assert (found, found.complete) == (expected, True)
    with pytest.raises(SteleError, match="chain of 40 keys"):
        ledger.query(UP, "n40", complete=True)


def test_without_one_a_trace_is_verified_but_not_complete(client):
    ledger = lots(client, "untraced", "UNIQUE")
    found = ledger.query(DOWN, "n0", verify=True)
    assert (found, found.complete) == (CHAIN, False)
    assert ledger.query(UP, "n40", verify=True) == CHAIN[::-1]
    with pytest.raises(SteleError, match="provable"):
        ledger.query(DOWN, "n0", complete=True)


def test_a_new_lot_at_the_end_of_a_trace_conflicts(client):
    ledger, seen = lots(client, "recalled", "UNIQUE"), []

    def recall(transaction):
        seen.append(list(transaction.query(DOWN, "n38")))
        if len(seen) == 1:
            ledger.put("lot", "late", {"id": "late", "parent": "n40"})
        transaction.put("lot", "note", {"id": "note", "parent": "elsewhere"})

    ledger.transact(recall)
    assert seen == [CHAIN[38:], [*CHAIN[38:], "late"]]
