"""A join with a small answer reads few documents, and keeps its rows, their order and its conflicts."""

# ruff: noqa: S608

from contextlib import closing
from unittest.mock import patch

import pytest

from node.ledger.transaction import Transaction
from node.query.messages import Postgres, Refusal
from stele.query.bind.dialect import REWRITES, Rewrite
from stele.query.plan import statement as partiql
from stele.query.plan.rewrites import narrowed_join
from stele.query.postgres import statement as postgres
from stele.query.syntax.declarations import parse_declaration
from storage.commands import Erase
from storage.outcomes import Refused
from tests.query import stored
from tests.storage.driver import LEDGER, Driver, committed

OWN = {
    Rewrite.JOIN_ORDER,
    Rewrite.INNER_JOIN,
    Rewrite.SEMI_JOIN,
    Rewrite.LIMIT_BEFORE_JOIN,
    Rewrite.GROUPED_PAGE,
}
FIELDS = {
    "customers": ["id INT PRIMARY KEY", "email STRING", "region INT"],
    "orders": ["id INT PRIMARY KEY", "customer_id INT NOT NULL", "status STRING", "created INT", "total INT"],
}
INDEXES = {"customers": ["email"], "orders": ["customer_id", "status", "created"]}
JOIN = "orders o JOIN customers c ON c.id = o.customer_id"
LEFT = "orders o LEFT JOIN customers c ON c.id = o.customer_id"
COUNTS = "SELECT c.id, c.email, COUNT(o.id) AS n FROM customers c LEFT JOIN orders o ON c.id = o.customer_id"
ADMIN = "ORDER BY o.created DESC, o.id DESC LIMIT 5"
OF_EMAIL = "EXISTS (SELECT 1 FROM customers c WHERE c.id = o.customer_id AND c.email = 'c7')"
TWO = "(VALUES (5, 1), (6, 2)) v (id, total)"


def order(n, customers):
    status = ("paid", "new")[n % 3 == 0]
    return {"id": n, "customer_id": n * 7 % customers, "status": status, "created": n // 3, "total": n % 11}


def shop(path, orders):
    driver = Driver(path)
    driver.create("log", *FIELDS)
    for table, fields in FIELDS.items():
        seq = driver.store.view(LEDGER).seq
        committed(driver.one(driver.declare(table, parse_declaration(fields), checked_seq=seq)))
        for field in INDEXES[table]:
            committed(driver.one(driver.create_index(table, f"by_{field}", field, unique=field == "email")))
    put(driver, "customers", *[{"id": n, "email": f"c{n}", "region": n % 4} for n in range(orders // 3)])
    put(driver, "orders", *[order(n, orders // 3) for n in range(orders)])
    return driver


def put(driver, table, *rows):
    committed(driver.one(driver.transact(*[driver.put(table, str(each["id"]), each) for each in rows])))


@pytest.fixture(scope="module")
def shops(tmp_path_factory):
    small, large = (shop(tmp_path_factory.mktemp("shop") / "store", each) for each in (480, 960))
    with closing(small.store), closing(large.store):
        yield small, large


@pytest.fixture
def driver(tmp_path):
    with closing((driver := shop(tmp_path / "store", 90)).store):
        yield driver


def run(driver, text, *parameters, rewrites=REWRITES, is_partiql=False, **options):
    options |= {} if is_partiql else {"postgres": Postgres()}
    with (
        patch.dict(partiql.plan.__kwdefaults__, rewrites=rewrites),
        patch.dict(postgres.plan.__kwdefaults__, rewrites=rewrites),
    ):
        return stored.run(driver, text, *parameters, writes_max=99, writes_size_bytes_max=1 << 20, **options)


def compared(driver, text, *parameters, **options):
    """The results with and without the rewrites of joins, which must have the same answer."""
    found = run(driver, text, *parameters, **options)
    plain = run(driver, text, *parameters, rewrites=REWRITES - OWN, **options)
    assert found.answer == plain.answer
    return found, plain


@pytest.mark.parametrize(
    ("text", "parameters", "is_partiql"),
    [
        (f"SELECT o.id, v.total FROM orders o JOIN {TWO} ON v.id = o.id", [], False),
        ("SELECT o.id FROM orders o, unnest($1::int[]) u (id) WHERE o.customer_id = u.id", ["{9,10}"], False),
        ("SELECT o.id FROM orders o JOIN [{'n': 10}, {'n': 9}] v ON o.customer_id = v.n", [], True),
        ("SELECT o.id FROM orders o JOIN (SELECT max(id) m FROM customers) s ON o.id = s.m", [], False),
        (
            f"SELECT c.id FROM customers c JOIN orders o ON c.id = o.customer_id JOIN {TWO} ON v.id = o.id",
            [],
            False,
        ),
        (f"SELECT o.id FROM {LEFT} WHERE c.email = $1", ["c7"], False),
        (f"SELECT o.id FROM {LEFT} WHERE c.email IN ('c9', 'c10') {ADMIN}", [], True),
        (f"SELECT o.id FROM {LEFT} WHERE c.email = 'c7' AND o.status = 'paid' LIMIT 21", [], False),
        (
            f"SELECT o.id FROM {LEFT} WHERE c.email IN ('c9', 'c10') ORDER BY o.created DESC LIMIT 4",
            [],
            False,
        ),
        (f"SELECT o.id FROM {JOIN} LEFT JOIN customers d ON d.id = o.total WHERE c.email = 'c7'", [], False),
        (f"SELECT o.id FROM orders o WHERE {OF_EMAIL}", [], True),
        (f"SELECT count(*) FROM orders WHERE id IN (SELECT o.id FROM orders o WHERE {OF_EMAIL})", [], False),
        (f"UPDATE orders o SET total = v.total FROM {TWO} WHERE o.id = v.id RETURNING o.id", [], False),
        ("DELETE FROM orders o USING customers c WHERE c.id = o.customer_id AND c.email = $1", ["c7"], False),
        (f"{COUNTS} GROUP BY c.id ORDER BY c.id LIMIT $1", ["5"], False),
        (f"{COUNTS} GROUP BY c.id LIMIT 5", [], False),
        (f"{COUNTS} GROUP BY c.id HAVING COUNT(o.id) > 1 ORDER BY c.email DESC LIMIT 3 OFFSET 2", [], False),
    ],
)
def test_a_small_answer_reads_few_documents_at_any_size(shops, text, parameters, is_partiql):
    small = run(shops[0], text, *parameters, is_partiql=is_partiql)
    large, plain = compared(shops[1], text, *parameters, is_partiql=is_partiql)
    assert large.answer[0]
    assert large.documents <= small.documents + 16 < 100
    assert plain.documents > 300


@pytest.mark.parametrize("joined", [JOIN, LEFT])
def test_an_admin_page_joins_only_its_rows(shops, joined):
    assert run(shops[1], f"SELECT o.*, c.* FROM {joined} {ADMIN}").documents < 30
    found, plain = compared(shops[1], f"SELECT o.*, c.* FROM {joined} ORDER BY o.total DESC LIMIT 5 OFFSET 2")
    assert found.documents == 960 + 7 < plain.documents


@pytest.mark.parametrize("own", ["c.id = 7", "c.email IN ('c7', 'c8')", "c.email LIKE 'c10%'"])
@pytest.mark.parametrize("inner", ["o.status = 'paid'", "o.total > 2", "true"])
def test_a_selective_table_is_not_led_by_a_large_one(shops, own, inner):
    exists = f"EXISTS (SELECT 1 FROM orders o WHERE o.customer_id = c.id AND {inner})"
    found, plain = compared(shops[1], f"SELECT c.id FROM customers c WHERE {own} AND {exists}")
    assert found.documents == plain.documents


@pytest.mark.parametrize("own", ["o.created < 20", "true"])
def test_an_attempt_reads_no_document_of_a_large_range(shops, own):
    values = ", ".join(f"({n})" for n in range(200 if own == "true" else 20))
    text = f"SELECT o.id FROM orders o JOIN (VALUES {values}) v (n) ON v.n = o.customer_id WHERE {own}"
    found, plain = compared(shops[1], text)
    assert found.documents == plain.documents


def test_an_attempt_ends_within_the_many_matches_of_one_value(shops):
    joined = "customers c JOIN orders o ON c.id = o.total JOIN (VALUES ('paid')) v (s) ON v.s = o.status"
    found, plain = compared(shops[1], f"SELECT c.id FROM {joined} LIMIT 1")
    assert plain.documents < found.documents < plain.documents + 2 * narrowed_join.BUDGET_DOCUMENTS_MIN


@pytest.mark.parametrize(
    ("source", "is_partiql"),
    [("LATERAL (SELECT o.total AS n)", False), ("[{'n': o.total}]", True), ("[{'n': @o.total}]", True)],
)
def test_a_source_that_reads_the_first_table_does_not_lead(driver, source, is_partiql):
    text = f"SELECT o.id FROM orders o JOIN {source} v ON o.id = v.n"
    found, _ = compared(driver, text, is_partiql=is_partiql)
    assert len(found.answer[0]) >= 11


@pytest.mark.parametrize("tail", ["", "LIMIT 30", "ORDER BY o.created DESC LIMIT 30", ADMIN])
def test_a_later_attempt_continues_the_rows(shops, monkeypatch, tail):
    monkeypatch.setattr(narrowed_join, "BUDGET_DOCUMENTS_MIN", 4)
    found, plain = compared(shops[1], f"SELECT o.id FROM {LEFT} WHERE c.email LIKE 'c10%' {tail}")
    assert found.documents < plain.documents


@pytest.mark.parametrize(
    "where",
    [
        "c.email IS NULL",
        "c.email = 'c7' OR o.id = 1",
        "c.email = 'c7' OR c.email IS NULL",
        "coalesce(c.email, 'c7') = 'c7'",
        "c.id NOT IN (SELECT 1 WHERE false)",
    ],
)
def test_a_left_join_keeps_rows_without_a_partner(driver, where):
    put(driver, "orders", order(1, 30) | {"customer_id": 99})
    found, _ = compared(driver, f"SELECT o.id FROM {LEFT} WHERE {where}")
    assert b'["1"]' in found.answer[0]


def test_a_page_is_full_although_parents_are_erased(driver):
    for key in range(20):
        erasure = Erase(
            LEDGER, "customers", str(key), None, "asked", driver.random_bytes(16), driver.tick(), "a"
        )
        driver.one(erasure)
    found, _ = compared(driver, f"SELECT o.id FROM {JOIN} ORDER BY o.total LIMIT 8")
    assert sum(each.startswith(b'["') for each in found.answer[0]) == 8


@pytest.mark.parametrize(
    "text",
    [
        f"SELECT o.id FROM {LEFT} AND 1 / (o.id - 50) < 9 WHERE c.email = 'c7'",
        f"SELECT 1 / (c.id - 20) FROM {LEFT} ORDER BY o.total LIMIT 1",
        f"{COUNTS} GROUP BY c.id HAVING 1 / (c.id - 20) < 9 ORDER BY c.id LIMIT 1",
        "UPDATE orders o SET total = v.n FROM (VALUES (5, 1), (5, 2)) v (id, n) WHERE o.id = v.id",
    ],
)
def test_errors_stay(driver, text):
    assert isinstance(compared(driver, text)[0].answer, Refusal)


def test_a_composite_key_is_looked_up_by_pairs(driver):
    declaration = parse_declaration(["a INT", "b INT", "PRIMARY KEY (a, b)"])
    committed(driver.one(driver.declare("log", declaration, checked_seq=driver.store.view(LEDGER).seq)))
    rows = [driver.put("log", f"{a},{b}", {"a": a, "b": b}) for a in range(5) for b in range(5)]
    committed(driver.one(driver.transact(*rows)))
    for condition in ("l.a = v.id", "l.a = 1"):
        text = f"DELETE FROM log l USING (VALUES (2, 3), (1, 4)) v (id, b) WHERE {condition} AND l.b = v.b"
        assert compared(driver, f"{text} RETURNING l.*")[0].documents == 2


def conflicts(driver, text, table, row):
    transaction = Transaction(driver.store.view(LEDGER))
    assert not isinstance(run(driver, text, transaction=transaction).answer, Refusal)
    put(driver, table, row)
    conditions, seq = transaction.reads.conditions(), transaction.read_seq
    command = driver.transact(driver.put("log", "x", {}), conditions=conditions, read_seq=seq)
    return isinstance(driver.one(command), Refused)


@pytest.mark.parametrize("absent", [0, 2 * narrowed_join.BUDGET_DOCUMENTS_MIN])
def test_an_update_from_values_conflicts_only_with_its_rows(driver, absent):
    values = ", ".join(f"({n})" for n in (5, 6, 700, *range(-absent, 0)))
    text = f"UPDATE orders o SET total = 1 FROM (VALUES {values}) v (id) WHERE o.id = v.id"
    rows = [order(n, 30) | {"total": 99} for n in (9, 900, 5, 700)]
    assert [conflicts(driver, text, "orders", each) for each in rows] == [False, False, True, True]


@pytest.mark.parametrize(
    "text",
    [
        "DELETE FROM orders o USING customers c WHERE c.id = o.customer_id AND c.email = 'c7'",
        f"SELECT o.id FROM {LEFT} WHERE c.email = 'c7'",
        f"SELECT o.id FROM orders o WHERE {OF_EMAIL}",
    ],
)
def test_a_narrowed_join_conflicts_with_new_matches_on_both_sides(driver, text):
    assert not conflicts(driver, text, "orders", order(900, 30) | {"customer_id": 8})
    assert conflicts(driver, text, "orders", order(901, 30) | {"customer_id": 7})
    assert conflicts(driver, text, "customers", {"id": 7, "email": "other"})
    assert conflicts(driver, text, "customers", {"id": 8, "email": "c7"})


@pytest.mark.parametrize("row", [("orders", order(900, 30) | {"customer_id": 1}), ("customers", {"id": -1})])
def test_a_grouped_page_conflicts_with_a_new_row_in_it(driver, row):
    assert conflicts(driver, f"{COUNTS} GROUP BY c.id ORDER BY c.id LIMIT 2", *row)
