"""Following the advice for RENAME COLUMN gives the table that CREATE TABLE gives with the new name."""

import re

import pytest

from stele.client import BlockingClient, Invalid
from tests.node.served import ServedNode

pytestmark = pytest.mark.system

STATEMENTS = re.compile(r"(ALTER TABLE|(CREATE|DROP) [A-Z ]*INDEX|UPDATE [^;,]+ SET) .*")
"""The SQL at the end of a message, whatever text precedes it."""
TABLES = [
    ("(@ DECIMAL(9, 2) CONSTRAINT positive CHECK (@ >= 0))", [], ["9.5", "100"]),
    (
        "(@ INT NOT NULL, o INT, CONSTRAINT one CHECK (@ IS NOT NULL OR o IS NULL), CHECK (o > 0), "
        "CONSTRAINT less CHECK (o < @ + 9)) WITH (closed = TRUE)",
        ["UNIQUE INDEX ON t (o, @)", "PROVABLE INDEX ON t (o) SUM (@)", "INDEX ON t (o)"],
        ["1", "2"],
    ),
    (
        "(@ ARRAY<OBJECT<n INT NOT NULL>>, CONSTRAINT balanced CHECK (SUM(@[*].n) = 0))",
        [],
        ["[{'n': 1}, {'n': -1}]", "NULL"],
    ),
    ("", ["UNIQUE INDEX ON t (@.id)"], ["{'id': 1}", "{'id': 2}"]),
    ("(@ INT NOT NULL)", ["UNIQUE PROVABLE INDEX ON t (@)"], ["1", "2"]),
    ("", [], ["1"]),
]


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as node, BlockingClient(node.url) as made:
        yield made


def ledger_with(client, field, definition, indexes, values):
    ledger = client.ledger(client.create_ledger(f"l{len(list(client.ledgers()))}").name)
    for statement in [f"TABLE t {definition}", *indexes]:
        ledger.query("CREATE " + statement.replace("@", field))
    for value in values:
        ledger.query("INSERT INTO t (@, o) VALUES (?, 1)".replace("@", field).replace("?", value))
    return ledger


def state(ledger):
    table = ledger.table("t")
    rules = table.declaration and (*map(set, (table.declaration.fields, table.declaration.checks)),)
    indexes = {(tuple(each.fields), each.unique, each.provable, each.sum) for each in table.indexes}
    return rules, indexes, ledger.query("SELECT VALUE t FROM t ORDER BY t")


@pytest.mark.parametrize(("old", "written", "new"), [("t", "T", "w"), ('"a b"', '"a b"', '"order"')])
@pytest.mark.parametrize("table", TABLES)
def test_the_advice_loses_no_rule(client, table, old, written, new):
    ledger = ledger_with(client, old, *table)
    with pytest.raises(Invalid) as caught:
        ledger.query(f"ALTER TABLE T RENAME COLUMN {written} TO {new}")
    for statement in STATEMENTS.search(str(caught.value))[0].split("; "):
        ledger.query(statement)
    assert state(ledger) == state(ledger_with(client, new, *table))
