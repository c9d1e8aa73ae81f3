"""An index gives the beginning of an order, and counts choose the index. Answers stay the same."""

# ruff: noqa: S608

from random import Random
from unittest.mock import patch

import pytest

from node.ledger.transaction import Transaction
from node.query import execution
from node.query.messages import Postgres
from stele.format.canonical import canonicalize
from stele.format.times import format_time
from stele.query.plan import ordered_reading
from stele.query.plan import statement as partiql
from stele.query.plan.rewrites import counted_choice
from stele.query.postgres import statement as postgres
from stele.query.syntax.declarations import parse_declaration
from storage.outcomes import Refused
from tests.query.stored import declare, erase, run, write
from tests.query.test_long_reads import add_index
from tests.storage.driver import LEDGER, Driver, committed

POSTGRES = {"postgres": Postgres((), "UTC")}
SIZES = 400, 1_600
FIELDS = "id INT PRIMARY KEY", "created TIMESTAMP", "status STRING", "owner INT", "n INT"
NEWEST_PAID = "SELECT id FROM t WHERE status = 'paid' ORDER BY created DESC LIMIT 5"


def minute(number):
    return format_time(1_800_000_000_000_000 + number * 60_000_000)


def order(number):
    """Three orders share a time. Half are paid, and four are lost."""
    status = "lost" if number in (1, 3, 5, 7) else ("paid", "open")[number % 2]
    created = minute(number // 3)
    return str(number), {
        "id": number,
        "created": created,
        "status": status,
        "owner": number // 8,
        "n": number % 5,
    }


def shop(folder, documents, indexes=(("status",), ("created",), ("owner",))):
    driver = Driver(folder / "store")
    driver.create("t", "u")
    committed(driver.one(driver.declare("u", parse_declaration(["m INT PRIMARY KEY"]), checked_seq=2)))
    committed(driver.one(driver.transact(*[driver.put("u", str(m), {"m": m}) for m in range(4)])))
    declare(driver, *FIELDS)
    for fields in indexes:
        add_index(driver, "t", *fields)
    for start in range(0, len(documents), 800):
        committed(write(driver, *documents[start : start + 800]))
    return driver


@pytest.fixture(scope="module")
def shops(tmp_path_factory):
    drivers = [shop(tmp_path_factory.mktemp("shop"), [*map(order, range(size))]) for size in SIZES]
    yield drivers
    for each in drivers:
        each.store.close()


def plain(*given, **options):
    with (
        patch.dict(partiql.plan.__kwdefaults__, rewrites=frozenset()),
        patch.dict(postgres.plan.__kwdefaults__, rewrites=frozenset()),
    ):
        return run(*given, **options)


def explained(driver, text):
    return b"\n".join(run(driver, f"EXPLAIN {text}", **POSTGRES).answer[0]).decode()


ORDERS = [
    "SELECT * FROM t ORDER BY created DESC, id DESC LIMIT 20",
    "SELECT * FROM t ORDER BY created DESC, id LIMIT 10 OFFSET 10",
    "SELECT * FROM t ORDER BY created DESC NULLS LAST LIMIT 20",
    "SELECT * FROM t ORDER BY created NULLS FIRST, n DESC NULLS LAST LIMIT 20",
    "SELECT DISTINCT t.id, t.created FROM t LEFT JOIN u ON u.m <= t.n ORDER BY t.created DESC, t.id LIMIT 20",
    "SELECT u.m, t.id FROM u JOIN t ON t.n = u.m ORDER BY t.created DESC, u.m LIMIT 20",
    "SELECT t.id, u.m FROM t JOIN u ON u.m = t.n ORDER BY t.created DESC, t.id DESC LIMIT 20",
    "SELECT t.id, u.m FROM t LEFT JOIN u ON u.m = t.n ORDER BY t.created DESC, t.id DESC LIMIT 20",
    "SELECT MIN(created) AS a, MAX(created) AS b FROM t",
]
COUNTED = [
    NEWEST_PAID,
    "SELECT * FROM t WHERE status = 'paid' ORDER BY id DESC LIMIT 5",
    "SELECT * FROM t WHERE status = 'paid' AND id > 200 ORDER BY id LIMIT 5",
    f"SELECT * FROM t WHERE status = 'paid' AND created BETWEEN '{minute(90)}' AND '{minute(99)}'",
    "SELECT * FROM t WHERE status = 'paid' AND owner = 40 ORDER BY created DESC LIMIT 2",
    "SELECT MIN(created) AS a, MAX(created) AS b FROM t WHERE status = 'paid'",
]


@pytest.mark.parametrize("options", [{}, POSTGRES], ids=["partiql", "postgres"])
@pytest.mark.parametrize("text", ORDERS + COUNTED)
def test_the_cost_does_not_follow_the_table(shops, text, options):
    small, large = (run(each, text, **options) for each in shops)
    assert small.answer == plain(shops[0], text, **options).answer
    assert small.answer[0]
    assert max(small.documents, large.documents) <= 80


def test_a_page_after_a_row_reads_its_rows_only(shops):
    text = f"SELECT * FROM t WHERE (created, id) > ('{minute(9)}', 28) ORDER BY created, id LIMIT 20"
    found = run(shops[1], text, **POSTGRES)
    assert found.answer == plain(shops[1], text, **POSTGRES).answer
    assert found.documents <= 40


def test_min_and_max_skip_the_rows_that_tie(shops):
    text = "SELECT MIN(status), MAX(status) FROM t"
    found = run(shops[1], text, **POSTGRES)
    assert found.answer == plain(shops[1], text, **POSTGRES).answer
    assert found.documents <= 80


def test_a_large_offset_reads_its_rows_only(shops, monkeypatch):
    monkeypatch.setattr(ordered_reading, "ORDERED_KEYS_MIN", 60)
    found = run(shops[1], "SELECT id FROM t ORDER BY id LIMIT 5 OFFSET 125", **POSTGRES)
    assert found.documents < SIZES[1] // 2


@pytest.mark.parametrize("where", ["status = 'lost'", "owner = 3 AND created > '2020-01-01T00:00:00Z'"])
@pytest.mark.parametrize("ending", ["", "ORDER BY created DESC LIMIT 2", "ORDER BY id DESC LIMIT 2"])
def test_a_short_lookup_counts_nothing(shops, where, ending):
    text = f"SELECT id FROM t WHERE {where} {ending}"
    with patch.object(counted_choice, "entries_up_to", side_effect=AssertionError):
        assert run(shops[1], text, **POSTGRES) == plain(shops[1], text, **POSTGRES)


def test_a_rare_value_keeps_its_index(shops):
    text = "SELECT id FROM t WHERE owner < 8 ORDER BY created DESC LIMIT 5"
    assert run(shops[1], text, **POSTGRES).documents == 64


def test_a_skipped_row_keeps_its_error(shops):
    text = "SELECT 1 / (id - 200) FROM t ORDER BY created DESC, id LIMIT 3"
    assert run(shops[0], text, **POSTGRES).answer.sqlstate == "22012"


def test_explain_does_not_advise_an_index_that_exists(tmp_path):
    driver = shop(tmp_path, [], [("created", "id")])
    assert "Missing" not in explained(driver, "SELECT 1 / n FROM t ORDER BY created DESC, id LIMIT 3")
    assert "Missing" in explained(driver, "SELECT 1 / n FROM t ORDER BY n DESC, id LIMIT 3")
    driver.store.close()


def test_an_index_that_a_run_may_choose_counts_as_used(shops):
    with patch.object(execution, "Read", wraps=execution.Read) as reported:
        run(shops[0], NEWEST_PAID, **POSTGRES)
    assert {each.index for each in reported.call_args.args[0]} == {"by_status", "by_created"}


def test_explain_shows_the_indexes_and_advises_none(shops):
    assert "SCAN t USING INDEX by_created" in explained(shops[0], ORDERS[0])
    assert "Missing" not in explained(shops[0], ORDERS[0])
    failing = "SELECT 1 / n FROM t ORDER BY created DESC NULLS LAST LIMIT 3"
    assert "INDEX" not in explained(shops[0], failing)
    assert "by_status" in explained(shops[0], NEWEST_PAID)
    assert "by_created" in explained(shops[0], NEWEST_PAID)


@pytest.mark.parametrize(
    ("text", "conflicting"),
    [
        (ORDERS[0], ["newest"]),
        (ORDERS[-1], ["newest", "oldest"]),
        (NEWEST_PAID, ["newest", "oldest", "within"]),
        (COUNTED[1], ["newest", "oldest", "within"]),
        (COUNTED[3], ["newest", "oldest", "within"]),
        # The run leaves the planned index before its second value. The unrelated order was open.
        (
            COUNTED[3].replace("= 'paid'", "IN ('open', 'paid')"),
            ["newest", "oldest", "within", "unrelated", "not paid", "not paid"],
        ),
    ],
)
def test_a_transaction_conflicts_with_the_rows_that_matter(tmp_path, text, conflicting):
    driver, found = shop(tmp_path, [*map(order, range(400))]), []
    for name, key, created, status in [
        ("newest", 999, 500, "paid"),
        ("oldest", 998, -1, "paid"),
        ("within", 997, 95, "paid"),
        ("unrelated", 151, 50, "void"),
        *[("not paid", 996, each, "open") for each in (95, 500) if "paid" in text],
    ]:
        transaction = Transaction(driver.store.view(LEDGER))
        run(driver, text, transaction=transaction, **POSTGRES)
        committed(write(driver, (str(key), {"id": key, "created": minute(created), "status": status})))
        conditions, seq = transaction.reads.conditions(), transaction.read_seq
        command = driver.transact(driver.put("u", "9", {"m": 9}), conditions=conditions, read_seq=seq)
        found += [name] * isinstance(driver.one(command), Refused)
        committed(write(driver, (str(key), None)))
    driver.store.close()
    assert found == conflicting


def random_order(dice):
    number = dice.randrange(150)
    document = {
        "created": minute(dice.randrange(40)),
        "status": dice.choice(["paid", "paid", "paid", "open", "é"]),
        "owner": dice.randrange(12),
        "n": dice.randrange(5),
    }
    known = {name: each if dice.random() < 0.95 else None for name, each in document.items()}
    return str(number), {"id": number} | {name: each for name, each in known.items() if dice.random() < 0.97}


def random_statement(dice):
    at, owner = minute(dice.randrange(40)), dice.randrange(12)
    conditions = [
        *["status = 'paid'", "status IN ('open', 'paid')", "status IS NULL", "n <> 1", "10 / n > 2"],
        *[f"owner = {owner}", f"owner > {owner}", f"created <= '{at}'", f"(created, id) > ('{at}', 70)"],
        *[f"created BETWEEN '{at}' AND '{minute(39)}'", "id > 20", "(owner < 3 OR owner IS NULL)"],
    ]
    where = " AND ".join(dice.sample(conditions, dice.randrange(4)))
    source = dice.choice(["t", "t", "t", "t JOIN u ON u.m <= t.n", "t LEFT JOIN u ON u.m = t.n"])
    source += where and f" WHERE {where}"
    columns = dice.sample(["created", "owner", "status", "id", "n"], dice.randint(1, 3))
    nulls = ["", "", " NULLS FIRST", " NULLS LAST"]
    sorts = ", ".join(f"{each} {dice.choice(['ASC', 'DESC'])}{dice.choice(nulls)}" for each in columns)
    limit = f"LIMIT {dice.choice([0, 1, 2, 3, 8])} OFFSET {dice.choice([0, 0, 2])}"
    return dice.choice(
        [
            *[f"SELECT {each} FROM {source} ORDER BY {sorts} {limit}" for each in ("*", "id", "id AS i")],
            f"SELECT DISTINCT {', '.join(columns)} FROM {source} ORDER BY {sorts} {limit}",
            f"SELECT id FROM {source} {dice.choice(['', 'LIMIT 9', f'ORDER BY {sorts}'])}",
            f"SELECT MIN({columns[0]}) AS a, MAX({columns[0]}) AS b FROM {source}",
        ]
    )


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(n, marks=pytest.mark.extended) for n in range(2, 24))])
def test_rows_their_order_and_errors_are_those_of_the_plain_plan(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(counted_choice, "ROUNDS", ((2, 16), (5, 64)))
    monkeypatch.setattr(ordered_reading, "UNCOUNTED_DOCUMENTS", 2)
    monkeypatch.setattr(ordered_reading, "ORDERED_KEY_ENTRIES", 1)
    monkeypatch.setattr(ordered_reading, "ORDERED_KEYS_MIN", 50)
    dice, cheaper = Random(seed), 0
    indexes = [
        [each, *dice.sample(["id", "n"], dice.randrange(2))] for each in ("status", "created", "owner")
    ]
    indexes[0][1:] = ["created"] * (seed % 3 == 1) or indexes[0][1:]
    driver = shop(tmp_path, [*dict(random_order(dice) for _ in range(300)).items()], dice.sample(indexes, 3))
    old_seq = driver.store.view(LEDGER).seq
    committed(write(driver, *dict(random_order(dice) for _ in range(20)).items()))
    erase(driver, random_order(dice)[0])
    for _ in range(80):
        text, options = random_statement(dice), dict(dice.choice([{}, POSTGRES]))
        if dice.random() < 0.3:
            transaction = options["transaction"] = Transaction(driver.store.view(LEDGER))
            for key, document in (random_order(dice) for _ in range(6)):
                transaction.write("t", key, canonicalize(document) if document.get("n") else None)
        elif dice.random() < 0.1:
            options["seq"] = old_seq
        found, expected = run(driver, text, **options), plain(driver, text, **options)
        assert found.answer == expected.answer, (text, options)
        cheaper += found.documents < expected.documents
    driver.store.close()
    assert cheaper > 5
