"""Complete answers in the command line, and their receipts."""

import json
import sys
from decimal import Decimal

import pytest

from stele.client import BlockingClient, Invalid, TrustPolicy, verify_query_receipt
from stele.client.trust.policy import parse_key
from stele.complete import claimed_rows as checking
from stele.complete.recomputing import recompute
from stele.verify import NotChecked, VerificationError, verify_receipt
from tests.client.conftest import url_of
from tests.client.postings import load, postings
from tests.client.test_signed_writes import EVE

BALANCE = "SELECT COUNT(*) AS n, SUM(amount) AS balance FROM p WHERE account = ? AND day < '2027-01-01'"
PAGE = "SELECT day, flag FROM p WHERE account = ? ORDER BY day DESC LIMIT 2"


@pytest.fixture(scope="module")
def books(single):
    with BlockingClient(url_of(single), trust=TrustPolicy(single.verifier_key)) as client:
        client.create_ledger("closing")
        ledger = client.ledger("closing")
        load(ledger, "p", postings(500), "(account, day) SUM (amount)", "(price) SUM (units)")
        load(ledger, "plain", postings(1))
        yield ledger


@pytest.fixture
def verify(single, monkeypatch):
    """Verifies without the start of a process."""
    monkeypatch.setattr(checking, "_in_process", lambda case, _: recompute(case))
    return lambda members: verify_query_receipt(json.dumps(members).encode(), parse_key(single.verifier_key))


@pytest.mark.system
def test_commands(stele, single, books, tmp_path):
    answer = stele("query", "closing", BALANCE, "ada", "--complete", "-o", "json")
    assert answer.out == stele("query", "closing", BALANCE, "ada", "-o", "json").out
    assert "proved complete" in answer.err
    assert "proved complete" not in stele("query", "closing", "SELECT n FROM plain", "--verify").err
    refused = stele("query", "closing", "SELECT n FROM plain WHERE n = 1", "--complete", "-o", "csv")
    assert (refused.code != 0, refused.out) == (True, "")
    assert "CREATE PROVABLE INDEX ON plain (n)" in refused.err

    file = tmp_path / "closing.json"
    assert "discloses" in stele("receipt", "query", "closing", BALANCE, "ada", "-o", file).err
    command = "verify", file, "--key", single.verifier_key, "--ledger", "closing"
    shown = json.loads(stele(*command, "-o", "json").out)
    assert (shown["statement"], shown["parameters"], shown["erased"]) == (BALANCE, ["ada"], 0)
    assert shown["rows"] == json.loads(answer.out)
    assert stele(*command, "--signer", EVE.verifier_key()).code == 6
    assert stele("receipt", "timestamp", "closing", file).code == 3  # The node has no authority.


@pytest.mark.system
@pytest.mark.parametrize(
    ("statement", "parameter"),
    [
        (BALANCE, "nobody"),
        (BALANCE, None),
        (PAGE, "ada"),
        ("SELECT SUM(units), AVG(units) FROM p WHERE price < ?", Decimal("1.0000000000000000000001")),
        ("SELECT * FROM p WHERE price = ? ORDER BY units", 1),
        ("SELECT COUNT(*) FROM p a JOIN p b ON a.price = b.price WHERE a.account = ?", "ada"),
        ("SELECT COUNT(*) FROM p a, a.legs l WHERE a.account = ? AND 1 IN a.tags", "ada"),
    ],
)
def test_a_receipt_has_the_exact_answer(books, verify, statement, parameter):
    report = verify(json.loads(books.query_receipt(statement, parameter)))
    assert repr(report.rows) == repr(books.query(statement, parameter))
    assert report.parameters == [parameter]


@pytest.mark.parametrize("statement", [BALANCE, PAGE])
def test_edits_are_refused(single, books, verify, statement):
    text = books.query_receipt(statement, "ada")
    good = json.loads(text)
    (part,), rows = good["proof"]["parts"], good["rows"]
    books.put("plain", "later", {"amount": 1, "units": 1})
    (later,) = json.loads(books.query_receipt(statement, "bob"))["proof"]["parts"]
    for edit in (
        {"rows": rows[1:]},
        {"rows": rows * 2},
        *({"rows": [rows[0] | {name: 1}, *rows[1:]]} for name in rows[0]),
        {"erased": 1},
        {"parameters": ["bob"]},
        {"parameters": []},
        {"types": {"0": "decimal"}},
        {"types": {"0": [{}]}, "parameters": [1]},
        {"statement": BALANCE, "parameters": ["bob"], "rows": [{"n": 0, "balance": None}]},
        {"statement": "SELECT n FROM p WHERE account = ? AND memo = 9 ORDER BY day DESC", "rows": []},
        {"statement": "SELECT n FROM p BY id WHERE id = ?", "rows": []},
        {"statement": statement.replace("FROM p", "FROM P")},
        {"statement": "DELETE FROM p WHERE account = ?", "rows": []},
        {"statement": "("},
        {"table": "plain"},
        {"kind": "current"},
        {"proof": {"parts": []}},
        {"proof": {"parts": [part, later]}},
        {"proof": {"parts": [part | {"nodes": part["nodes"][:-1]}]}},
        {"proof": {"parts": [part | {"request": later["request"]}]}, "parameters": ["bob"]},
    ):
        with pytest.raises(VerificationError):
            verify(good | edit)
    with pytest.raises(VerificationError, match="verify_query_receipt"):
        verify_receipt(text, parse_key(single.verifier_key))


def test_a_statement_cannot_imitate_the_report(stele, single, books, verify, tmp_path):
    file = tmp_path / "closing.json"
    file.write_bytes(books.query_receipt(BALANCE + " /*\nrows  [1]\n*/", "ada"))
    assert stele("verify", file, "--key", single.verifier_key).out.count("\nrows") == 1


def test_statements_without_receipts(books):
    for statement in (
        "SELECT COUNT(*) FROM p WHERE day < COALESCE(UTCNOW())",
        "SELECT COUNT(*) FROM p WHERE day < CURRENT_DATE",
        "SELECT COUNT(*) FROM p WHERE account NOT IN blocked",
        "SELECT n FROM p BY id WHERE id = 'k1'",
        "SELECT n FROM plain",
        "SELECT 1",
        "DELETE FROM p",
    ):
        with pytest.raises(Invalid):
            books.query_receipt(statement)


def test_an_endless_statement_is_stopped(single, books):
    sources = ", ".join(f"{[*range(100)]} AS a{number}" for number in range(8))
    edit = {"statement": f"SELECT COUNT(*) FROM {sources}, p WHERE p.account = ?"}  # noqa: S608
    text = json.dumps(json.loads(books.query_receipt(PAGE, "ada")) | edit).encode()
    with pytest.raises(NotChecked, match="seconds"):
        verify_query_receipt(text, parse_key(single.verifier_key), timeout_s=0.5)


def test_a_frozen_program_gives_no_verdict(single, books, monkeypatch):
    receipt = books.query_receipt(PAGE, "ada")
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    with pytest.raises(NotChecked, match="frozen"):
        verify_query_receipt(receipt, parse_key(single.verifier_key))


def test_a_lack_of_memory_is_no_verdict(stele, single, books, tmp_path, monkeypatch):
    (file := tmp_path / "receipt.json").write_bytes(books.query_receipt(PAGE, "ada"))
    monkeypatch.setattr(checking, "module_command", lambda _: [sys.executable, "-c", "raise MemoryError"])
    result = stele("verify", file, "--key", single.verifier_key)
    assert (result.code, result.out) == (1, "")


def test_a_receipt_has_the_first_format_only_if_0_2_0_gives_its_answer(books, verify):
    total = "SELECT VALUE COALESCE(SUM(amount), 0) FROM p WHERE account = 'nobody'"
    members = json.loads(books.query_receipt(total))
    assert (members["receipt"], members["rows"], verify(members).rows) == (1, [0], [0])
    members = json.loads(books.query_receipt(f"{total} HAVING COALESCE(SUM(amount), 0) = '0.00'"))
    assert (members["receipt"], verify(members).rows) == (2, [0])
    with pytest.raises(VerificationError, match=r"0\.2\.0"):
        verify(members | {"receipt": 1, "rows": []})
