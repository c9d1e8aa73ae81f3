"""GROUP BY from the subtotals of a provable index, proved or not, equals a scan."""

# ruff: noqa: S608
import copy
import json
from base64 import b64encode
from hashlib import sha256
from random import Random

import msgspec
import pytest

from stele.client import BlockingClient, Invalid, TrustPolicy, verify_query_receipt
from stele.client.proofs.index_ranges import IndexProofs
from stele.verify.errors import VerificationError
from tests.background_work import until_built
from tests.client.conftest import url_of
from tests.client.postings import load, postings

pytestmark = pytest.mark.system

INDEX = "(account, day) SUM (amount)"
BY_ACCOUNT = "SELECT account, COUNT(*) AS n, SUM(amount) AS total FROM {} GROUP BY account"
STATEMENTS = [
    BY_ACCOUNT,
    "SELECT account, day, AVG(amount) FROM {} GROUP BY day, account",
    "SELECT day, SUM(amount) FROM {} WHERE account IN ('ada', 'big') AND day > '2025-12-31' GROUP BY day",
    "SELECT account, SUM(amount) FROM {} WHERE account >= 'b' GROUP BY account HAVING COUNT(*) > 1",
    "SELECT account FROM {} GROUP BY account ORDER BY SUM(amount) DESC, account LIMIT 3",
]


def documents():
    """Groups of one row, groups that share buckets, and one with inner nodes of its own."""
    for number, (key, data) in enumerate(postings(600)):
        yield key, data | ({}, {"account": "big"}, {"account": f"one{number}"})[number % 3]


@pytest.fixture
def books(single, ledger):
    with BlockingClient(url_of(single), trust=TrustPolicy(single.verifier_key)) as client:
        books = client.ledger(ledger)
        load(books, "indexed", documents(), INDEX)
        load(books, "plain", documents())
        seal(books)
        yield books


@pytest.fixture
def unverified(single, ledger):
    with BlockingClient(url_of(single)) as client:
        yield client.ledger(ledger)


def seal(books):
    books.query("SELECT COUNT(*) FROM indexed", complete=True)


def answer(reader, statement, **options):
    rows = reader.query(statement, **options)
    shown = [*map(repr, rows)]
    return shown if "ORDER BY" in statement else sorted(shown), rows.warnings, rows.erased


def documents_read(ledger):
    return sum(each.documents for each in ledger.query_statistics().observed if each.table == "indexed")


def test_groups_equal_a_scan_whatever_is_sealed(books, unverified):
    dice = Random(7)

    def change(count=12):
        for _ in range(count):
            key, account = f"k{dice.randrange(640)}", dice.choice(["ada", "big", "new", None])
            is_delete = dice.random() < 0.4
            for table in ("indexed", "plain"):
                if is_delete:
                    unverified.query(f"DELETE FROM {table} BY id WHERE id = ?", key)
                else:
                    unverified.put(table, key, {"account": account, "amount": "0.10", "units": 1})

    def check(reader=unverified, *, may_scan=False, **options):
        read = documents_read(unverified)
        for each in STATEMENTS:
            expected = answer(unverified, each.format("plain"), **{**options, "complete": False})
            assert answer(reader, each.format("indexed"), **options) == expected, (each, options)
        assert may_scan or documents_read(unverified) == read

    (step,) = unverified.query(f"EXPLAIN {BY_ACCOUNT.format('indexed')}")
    assert step["step"] == "TOTAL indexed USING PROVABLE INDEX i0 GROUP BY account"
    check()
    change()
    check()
    seq = unverified.info().size - 1
    change()
    check(as_of_seq=seq)
    check(books, complete=True)
    change()
    check(as_of_seq=seq)  # Older than the seal.
    for table in ("indexed", "plain"):
        unverified.query(f"ALTER TABLE {table} ADD note STRING")
    check()

    for key in ("k2", "k1"):
        for table in ("indexed", "plain"):
            unverified.erase(table, key, "all", reason="test")
        check(may_scan=True)  # The sealed tree still has the erased amount.
        check(as_of_seq=seq, may_scan=True)
        check(books, complete=True)
        check()
        check(as_of_seq=seq)

    table_id = unverified.table("indexed").id
    unverified.drop_table("indexed")
    unverified.query(f'UNDROP TABLE "{table_id}"')
    change(3)
    check(may_scan=True)
    check(as_of_seq=seq, may_scan=True)
    unverified.drop_index("indexed", "i0")
    unverified.query(f"CREATE PROVABLE INDEX i0 ON indexed {INDEX}")
    check(may_scan=True)
    check(as_of_seq=seq, may_scan=True)
    until_built(unverified, "indexed")
    change(3)
    seal(books)
    check()


def test_a_receipt_has_no_documents_and_no_group_can_be_left_out(single, books):
    policy, statement = TrustPolicy(single.verifier_key), BY_ACCOUNT.format("indexed")
    text = books.query_receipt(statement)
    assert sorted(map(repr, verify_query_receipt(text, policy).rows)) == answer(books, statement)[0]
    receipt = json.loads(text)
    assert receipt["receipt"] == 2
    nodes = receipt["proof"]["parts"][0]["nodes"]
    shown = [each for node in nodes for each in node.get("shown", ())]
    assert not any("data" in each for each in shown)
    assert not any(bytes.fromhex(each["key"]).startswith(b"@big\0") for each in shown)

    def hide_key(part):
        """The bucket keeps its hash."""
        node = next(each for each in part["nodes"] if len(each.get("shown", ())) > 2 and not each["hashes"])
        hidden = node["shown"].pop(1)
        item = b"\x06" + bytes.fromhex(hidden["tag"] + hidden["key"])
        node["hashes"] = b64encode(sha256(item).digest()).decode()

    for tamper in (
        hide_key,
        lambda part: part["nodes"].pop(),
        lambda part: part["nodes"].pop(len(nodes) // 2),
        lambda part: part["request"].update(group_fields=2),
        lambda part: part["request"].update(group_fields=10**9),
        lambda part: part["request"].update(rows=True),
        lambda part: part["request"].pop("group_fields"),
    ):
        forged = copy.deepcopy(receipt)
        tamper(forged["proof"]["parts"][0])
        with pytest.raises(VerificationError):
            verify_query_receipt(json.dumps(forged).encode(), policy)
    with pytest.raises(VerificationError):
        verify_query_receipt(json.dumps(receipt | {"rows": receipt["rows"][1:]}).encode(), policy)


def test_a_node_that_refuses_subtotals_proves_the_rows(single, books, monkeypatch):
    statement, read_ranges = BY_ACCOUNT.format("indexed"), IndexProofs.read_ranges
    expected, refused = answer(books, statement, complete=True), []

    async def with_too_many_fields(self, table, index, request, *rest, **options):
        request = msgspec.structs.replace(request, group_fields=3 * request.group_fields)
        try:
            return await read_ranges(self, table, index, request, *rest, **options)
        except Invalid as error:
            refused.append(error.slug)
            raise

    monkeypatch.setattr(IndexProofs, "read_ranges", with_too_many_fields)
    assert answer(books, statement, complete=True) == expected
    assert refused == ["invalid-field"]
    text = books.query_receipt(statement)
    assert json.loads(text)["receipt"] == 1
    assert len(verify_query_receipt(text, TrustPolicy(single.verifier_key)).rows) == len(expected[0])
