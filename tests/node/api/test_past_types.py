"""The past keeps its types, whatever happens to the declaration later."""

# ruff: noqa: S608

from datetime import date
from decimal import Decimal

import pytest

from stele.client import BlockingClient, Invalid, TrustPolicy
from tests.node.qldb.driver import Driver

FIELDS = ["z STRING", "m DECIMAL(9, 3)"]
WRITTEN = {"m": Decimal("9.505"), "z": "007"}
CHANGES = {
    "retype": ["ALTER TABLE t ALTER z TYPE DECIMAL(9, 2), ALTER m TYPE STRING"],
    "narrow": ["ALTER TABLE t ALTER m TYPE DECIMAL(9, 2)"],
    "widen": ["ALTER TABLE t ALTER m TYPE DECIMAL(12, 5), SET (closed = TRUE)"],
    "undeclare": ["ALTER TABLE t DROP m, DROP z"],
    "drop": ["ALTER TABLE t DROP m", "DROP TABLE t"],
    "undrop": ["DROP TABLE t", "UNDROP TABLE t", "ALTER TABLE t DROP m"],
    "reuse": ["ALTER TABLE t DROP m", "DROP TABLE t", "CREATE TABLE t (z DECIMAL(9, 2))"],
}


@pytest.fixture
def books(node, ledger):
    with BlockingClient(node.url, trust=TrustPolicy.on_first_use()) as connected:
        yield connected.ledger(ledger)


def same(found, wanted):
    """Whether values have the same types and scales, too."""
    return repr(found) == repr(wanted)


@pytest.mark.system
@pytest.mark.parametrize("change", CHANGES)
def test_every_read_of_an_earlier_block_has_its_types(books, change):
    table = books.create_table("t", FIELDS)
    books.create_index("t", "by_m", ["m"])
    written = books.put("t", "a", WRITTEN)
    seq, at = written.seq, written.at
    books.put("t", "a", {"z": "1", "m": 1})
    for statement in CHANGES[change]:
        books.query(statement)

    for question, wanted in [
        ("SELECT m, z FROM {}", [WRITTEN]),
        ("SELECT VALUE SUM(m) FROM {} WHERE m > 9", [WRITTEN["m"]]),
        ("SELECT VALUE z FROM {} WHERE m = 9.505", ["007"]),
    ]:
        assert same(books.query(question.format(f"t AS OF SEQ {seq}")), wanted)
        assert same(books.query(question.format("t AS OF TIME ?"), at.isoformat()), wanted)
        for verify in (False, True):
            assert same(books.query(question.format("t"), as_of_seq=seq, verify=verify), wanted)
            assert same(books.query(question.format("t"), as_of=at, verify=verify), wanted)
    assert same(books.query(f"SELECT VALUE data FROM _ql_committed_t AS OF SEQ {seq}"), [WRITTEN])
    assert same(books.query(f"SELECT VALUE data FROM history('{table.id}')")[0], WRITTEN)
    assert same([each.data for each in books.scan("t", as_of_seq=seq)], [WRITTEN])
    assert same([*books.history(table.id, "a", verify=False)][-1].data, WRITTEN)
    for verify in (False, True):
        assert same(books.get("t", "a", as_of_seq=seq, verify=verify).data, WRITTEN)
        if change != "reuse":
            assert same(books.get("t", "a", version=0, verify=verify).data, WRITTEN)
            assert same([*books.history("t", "a", verify=verify)][-1].data, WRITTEN)
    assert [*books.tabulate("SELECT * FROM t", as_of_seq=seq).columns] == [*table.declaration.fields]
    assert [*books.tabulate("SELECT * FROM t AS OF SEQ ?", seq).columns] == [*table.declaration.fields]
    assert same(
        books.query("SELECT VALUE COALESCE(NULL + m, '0.5') FROM t AS OF SEQ ?", seq), [Decimal("0.5")]
    )


def test_an_undeclared_past_stays_undeclared_and_is_not_read_by_a_later_index(books):
    books.create_table("t")
    books.put("t", "a", {"m": "10"})
    seq = books.put("t", "b", {"m": "9"}).seq
    books.query("ALTER TABLE t ADD m DECIMAL(9, 2)")
    books.create_index("t", "by_m", ["m"])
    declared_seq = books.info().size - 1
    statement = "/*+ permissive */ SELECT VALUE m FROM t AS OF SEQ ? ORDER BY m LIMIT 1"
    least = "/*+ permissive */ SELECT VALUE MIN(m) FROM t"
    assert books.query(statement, seq) == books.query(least, as_of_seq=seq) == ["10"]
    assert books.get("t", "a", as_of_seq=seq, verify=False).data == {"m": "10"}
    books.query("ALTER TABLE t DROP m")
    assert same(books.query(statement, declared_seq), [Decimal("9.00")])
    assert same(books.query("SELECT VALUE m FROM t AS OF SEQ ? WHERE m = 9", declared_seq), [Decimal("9.00")])


def test_a_history_has_the_types_of_each_revision_across_pages(node, books):
    books.create_table("t")
    kinds = {"STRING": "007", "DECIMAL(9, 3)": Decimal("7.000"), "DECIMAL(9, 1)": Decimal("7.0")}
    books.query("ALTER TABLE t ADD z STRING")
    for kind in [*kinds] * 7:
        books.query(f"ALTER TABLE t ALTER z TYPE {kind}")
        books.put("t", "a", {"z": "007"})
    wanted = [*kinds.values()] * 7
    assert same(books.query("SELECT VALUE data.z FROM history(t)"), wanted)
    assert [*map(str, Driver(node.url, books.name).run("SELECT VALUE data.z FROM history(t)"))] == [
        *map(str, wanted)
    ]
    for verify in (False, True):
        assert same([each.data["z"] for each in books.history("t", "a", verify=verify)], wanted[::-1])


def test_a_field_without_a_type_takes_that_of_today_if_it_fits(books):
    books.create_table("t", ["o OBJECT<z STRING>"])
    for day in ("soon", "2026-01-31"):
        books.put("t", "a", {"day": day, "o": {"m": "1.50", "z": "007"}})
    books.query("ALTER TABLE t ADD day DATE, ALTER o TYPE OBJECT<z DECIMAL(9, 2), m DECIMAL(9, 2)>")
    wanted = [{"day": day, "o": {"m": Decimal("1.50"), "z": "007"}} for day in ("soon", date(2026, 1, 31))]
    assert same(books.query("SELECT VALUE data FROM history(t)"), wanted)
    for verify in (False, True):
        assert same([each.data for each in books.history("t", "a", verify=verify)], wanted[::-1])


def test_a_transaction_reads_with_the_types_of_its_snapshot(node, ledger):
    with BlockingClient(node.url) as connected:
        books = connected.ledger(ledger)
        books.create_table("t", FIELDS)
        books.put("t", "a", WRITTEN)

        def read(transaction):
            first = transaction.get("t", "a").data
            books.query("ALTER TABLE t ALTER z TYPE DECIMAL(9, 2), DROP m")
            return [
                first,
                *[each.data for each in transaction.scan("t")],
                *transaction.query("SELECT * FROM t"),
            ]

        assert same(books.transact(read), [WRITTEN] * 3)


def test_a_repeated_update_has_the_types_of_the_first_answer(books):
    books.create_table("t", FIELDS)
    books.put("t", "a", WRITTEN)
    first = books.update("t", "a", add={"m": 1}, idempotency_key="once")
    books.query("ALTER TABLE t DROP m")
    assert same(books.update("t", "a", add={"m": 1}, idempotency_key="once").data, first.data)


def test_texts_from_before_a_declaration_need_a_cast_as_the_messages_advise(books):
    books.create_table("fees")
    books.put("fees", "a", {"v": "9.50"})
    before = f"fees AS OF SEQ {books.put('fees', 'b', {'v': '100.00'}).seq}"
    books.query("ALTER TABLE fees ADD v DECIMAL(10, 2)")
    for text in ("SELECT SUM(v) FROM {}", "SELECT MAX(v) FROM {}", "SELECT v FROM {} WHERE v > 20"):
        with pytest.raises(Invalid) as refused:
            books.query(text.format(before))
        message = str(refused.value)
        assert ("CAST" in message, "declar" in message) == (True, False)
    cast = "CAST(v AS DECIMAL(10, 2))"
    rows = books.query(f"SELECT VALUE [MAX({cast}), SUM({cast})] FROM {before}")
    assert (rows, rows.warnings) == ([[100, 109.5]], ())
