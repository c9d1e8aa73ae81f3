"""A number that a float would round is a typed text in a query's response."""

import json

import pytest

from stele.client import BlockingClient

pytestmark = pytest.mark.system

MOST = 2**53 - 1


@pytest.mark.parametrize(
    ("expression", "row", "types"),
    [
        ("SUM(n)", str(MOST + 2), "decimal"),
        ("{'s': [1, -SUM(n)]}", {"s": [1, str(-MOST - 2)]}, {"s": {"1": "decimal"}}),
        ("MAX(n) + 0.5", f"{MOST}.5", "decimal"),
        ("[MAX(n), 1e22, 1.0 / 3, '12345678901234567890']", [MOST, 1e22, 1 / 3, "1234567890" * 2], None),
    ],
)
def test_no_parser_rounds_a_result(node, ledger, expression, row, types):
    for statement in ("CREATE TABLE t", f"INSERT INTO t << {{'n': {MOST}}}, {{'n': 2}} >>"):
        node.ask("POST", f"/v1/ledgers/{ledger}/query", {"statement": statement})
    query = {"statement": f"SELECT VALUE {expression} FROM t"}  # noqa: S608
    found = json.loads(node.ask("POST", f"/v1/ledgers/{ledger}/query", query).body, parse_int=float)
    assert (found["rows"], found.get("types")) == ([row], types and {"0": types})


def test_python_keeps_long_integers(node, ledger):
    with BlockingClient(node.url) as client:
        [found] = client.ledger(ledger).query("SELECT VALUE ? + 2", MOST)
    assert (type(found), found) == (int, MOST + 2)
