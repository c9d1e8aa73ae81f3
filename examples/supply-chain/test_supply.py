"""A bakery's supply chain on three nodes."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from decimal import Decimal
from functools import partial
from itertools import count
from pathlib import Path

import pytest

import supply
from stele.client import BlockingClient, ConstraintViolation, Gone, TrustPolicy
from supply import Order

pytestmark = pytest.mark.system

SCHEMA = Path(__file__).with_name("schema")
LOTS = {
    "wheat-1": (),
    "wheat-2": (),
    "flour-1": ("wheat-1",),
    "flour-2": ("wheat-1", "wheat-2"),
    "bread-1": ("flour-1", "flour-2"),
}
ORDERS = (
    Order("o-1", date(2026, 7, 6), "c-1", "bread-1", 3, Decimal("4.10")),
    Order("o-2", date(2026, 8, 3), "c-2", "flour-1", 7, Decimal("111.11")),
    Order("o-3", date(2026, 9, 30), "c-1", "wheat-2", 2, Decimal("0.35")),
)
OCTOBER = Order("o-4", date(2026, 10, 1), "c-2", "bread-1", 1, Decimal("4.10"))
_numbers = count()


def stele(*arguments):
    command = [sys.executable, "-m", "stele.cli", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module")
def cluster(stele_start):
    return stele_start(3, allow_erasure=True)


@pytest.fixture
def policy_file(tmp_path):
    return tmp_path / "bakery.policy"


@pytest.fixture
def ledger(cluster, policy_file, tmp_path, monkeypatch):
    name = f"bakery-{next(_numbers)}"
    monkeypatch.setenv("STELE_ENDPOINTS", ",".join(cluster.endpoints))
    monkeypatch.setenv("HOME", str(tmp_path))
    with BlockingClient(cluster.endpoints) as client:
        client.create_ledger(name)
        client.ledger(name).apply_schema(SCHEMA)
    made = stele("policy", "make", name, "-o", policy_file)
    assert made.returncode == 0, made.stderr
    with BlockingClient(cluster.endpoints, trust=TrustPolicy.parse(policy_file.read_text())) as client:
        bakery = client.ledger(name)
        for lot, sources in LOTS.items():
            supply.make_lot(bakery, lot, lot.partition("-")[0], sources)
        supply.add_customer(bakery, "c-1", "Ada Lovelace")
        supply.add_customer(bakery, "c-2", "Bob Baker")
        assert [supply.issue_invoice(bakery, each) for each in ORDERS] == [1, 2, 3]
        yield bakery


def test_a_lot_is_traced_in_both_directions(ledger):
    assert supply.origins(ledger, "bread-1") == ["flour-1", "flour-2", "wheat-1", "wheat-2"]
    assert supply.origins(ledger, "flour-1") == ["wheat-1"]
    assert supply.recall(ledger, "wheat-2") == [
        {"number": 1, "customer": "c-1", "lot": "bread-1"},
        {"number": 3, "customer": "c-1", "lot": "wheat-2"},
    ]
    assert [each["number"] for each in supply.recall(ledger, "wheat-1")] == [1, 2]
    with pytest.raises(ConstraintViolation):
        supply.make_lot(ledger, "bread-2", "bread", ["flour-1", "flour-9"])
    assert {each.key for each in ledger.scan("lots")} == set(LOTS)


def test_invoices_have_no_gaps_and_no_doubles(ledger):
    for wrong in ({"customer": "c-9"}, {"lot": "bread-9"}, {"quantity": 0}):
        with pytest.raises(ConstraintViolation):
            supply.issue_invoice(ledger, OCTOBER._replace(**wrong))
    with pytest.raises(ConstraintViolation):
        ledger.put("invoices", "9", {**ledger.get("invoices", "1").data, "number": 9, "total": "12.31"})
    with ThreadPoolExecutor(4) as clerks:
        numbers = clerks.map(partial(supply.issue_invoice, ledger), [OCTOBER, OCTOBER, *ORDERS])
        assert list(numbers) == [4, 4, 1, 2, 3]
    assert [each.key for each in ledger.scan("invoices")] == ["1", "2", "3", "4"]


def test_a_closed_quarter_and_a_statement_outlast_an_erasure(ledger, policy_file, tmp_path):
    supply.close_quarter(ledger, "2026-Q3", date(2026, 7, 1), date(2026, 9, 30))
    with pytest.raises(ConstraintViolation):
        supply.issue_invoice(ledger, OCTOBER._replace(day=date(2026, 9, 30)))
    assert supply.issue_invoice(ledger, OCTOBER) == 4

    supply.erase_customer(ledger, "c-2", ticket="4711")
    with pytest.raises(Gone):
        ledger.get("customers", "c-2")
    assert supply.revenue(ledger, "2026-Q3") == [{"invoices": 3, "total": Decimal("790.77")}]
    assert [each["number"] for each in supply.recall(ledger, "flour-1")] == [1, 2, 4]

    receipt, file = supply.statement(ledger, "c-1"), tmp_path / "statement.receipt"
    for other in (b"c-2", b"flour-1", b"111.11", b"777.77", b"790.77"):
        assert other not in receipt
    file.write_bytes(receipt)
    checked = stele("verify", file, "--policy", policy_file)
    assert checked.returncode == 0, checked.stderr
    assert "cosigned by" in checked.stdout + checked.stderr
    file.write_bytes(receipt.replace(b"bread-1", b"bread-2"))
    assert stele("verify", file, "--policy", policy_file).returncode != 0
