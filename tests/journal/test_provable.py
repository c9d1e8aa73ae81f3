"""A provable index keeps its totals through an import and a move."""

from decimal import Decimal

import pytest

from stele.client import BulkLine, TrustPolicy
from stele.journal import Until, VerifiedExport, export_journal, import_export
from tests.journal import test_moving

pytestmark = pytest.mark.system

nodes, pair = test_moving.nodes, test_moving.pair
TOTAL = "SELECT COUNT(*) AS n, SUM(amount) AS total FROM p WHERE account = 'a'"


@pytest.fixture
def last_seq(pair):
    """The last write to 300 postings, which take several commands to index."""
    pair.old.query("CREATE TABLE p (account STRING, amount DECIMAL(38, 2))")
    pair.old.query("CREATE PROVABLE INDEX by_account ON p (account) SUM (amount)")
    pair.old.bulk(
        [BulkLine(table="p", key=f"k{n}", data={"account": "a", "amount": "0.10"}) for n in range(300)]
    )
    pair.old.erase("p", "k7", [0], reason="asked")
    return pair.old.put("p", "last", {"account": "a", "amount": "5.00"}).seq


def check(ledger):
    rows = ledger.query(TOTAL, complete=True)
    assert (rows, rows.erased) == ([{"n": 300, "total": Decimal("34.90")}], 1)
    ledger.delete("p", "last")
    assert ledger.query(TOTAL, complete=True) == [{"n": 299, "total": Decimal("29.90")}]


@pytest.mark.parametrize("later_blocks", [None, 0, 1], ids=["whole", "before-the-root", "before-the-seal"])
def test_an_import(pair, last_seq, tmp_path, later_blocks):
    export_journal(pair.old, tmp_path / "export")
    export = VerifiedExport(tmp_path / "export", TrustPolicy(test_moving.key_of(pair.nodes[0])))
    until = None if later_blocks is None else Until(last_seq + later_blocks)
    assert import_export(pair.target, export, until).proved
    check(pair.new)


@pytest.mark.usefixtures("last_seq")
def test_a_move(pair):
    pair.move()
    check(pair.new)
