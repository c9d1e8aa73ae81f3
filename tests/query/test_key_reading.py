"""A primary key's order and a filter's text save reads, and give the answers of a scan."""

from random import Random
from unittest.mock import patch

import pytest

from node import limits
from node.ledger.transaction import Transaction
from node.query import table_reader
from node.query.messages import Postgres
from stele.format.canonical import canonicalize
from stele.query.plan import key_reading, ordered_reading, sources
from stele.query.syntax.declarations import parse_declaration
from stele.query.values.key_ranges import integer_ranges
from stele.rules.keys import derived_key
from storage import key_survey
from storage import limits as storage_limits
from storage.commands import encode_group
from storage.key_survey import RUNS_MAX, KeySurvey
from storage.learned import save_learned
from storage.outcomes import Refused
from storage.store import Store
from tests.query import keyed
from tests.query.stored import declare, erase, run, write
from tests.releases import V0_7, python, tree_of
from tests.storage.counted import CountedReads
from tests.storage.driver import LEDGER, Driver, committed, refused

NEWEST = "SELECT VALUE id FROM t ORDER BY id DESC LIMIT 3"


@pytest.fixture
def driver(tmp_path):
    driver = Driver(tmp_path / "store")
    driver.create("t", "u")
    committed(driver.one(driver.declare("u", parse_declaration(["m INT", "w INT"]), checked_seq=2)))
    committed(driver.one(driver.transact(*[driver.put("u", *each) for each in keyed.JOINED[1].items()])))
    yield driver
    driver.store.close()


def scanning(*given, **options):
    with (
        patch.object(key_reading.KeyReading, "of", return_value=None),
        patch.object(sources, "required_text", return_value=None),
    ):
        return run(*given, **options)


def fill(driver, numbers):
    for start in range(0, len(numbers), 1_000):
        committed(write(driver, *[(str(n), {"id": n, "n": n % 7}) for n in numbers[start : start + 1_000]]))


def numbers_of(result):
    return [*map(int, result.answer[0])]


def save(driver):
    save_learned(driver.store.engine, driver.store.machine.ledgers[LEDGER])


@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=pytest.mark.slow) for each in range(1, 20))])
@pytest.mark.parametrize("name", keyed.KINDS)
def test_answers_are_those_of_a_scan(driver, monkeypatch, name, seed):
    dice, kind, cheaper = Random(f"{name}{seed}"), keyed.KINDS[name], 0
    monkeypatch.setattr(table_reader, "QUERY_FIRST_PAGE_ROWS", 4)
    monkeypatch.setattr(limits, "QUERY_PAGE_ROWS", 5)
    monkeypatch.setattr(storage_limits, "SCAN_ROWS_MAX", 12)
    monkeypatch.setattr(storage_limits, "SCAN_LIMIT_MAX", 7)
    monkeypatch.setattr(ordered_reading, "ORDERED_KEYS_MIN", 40)
    monkeypatch.setattr(key_reading, "REQUEST_KEYS", 1)
    monkeypatch.setattr(key_survey, "GAP_MIN", 2)
    monkeypatch.setattr(key_survey, "RUNS_MAX", 3)
    declare(driver, kind.field, *keyed.OTHER_FIELDS)
    first = driver.store.view(LEDGER).seq
    for _ in range(6):
        written = dict(kind.document(dice) for _ in range(len(kind.values) // 4 + 1))
        committed(write(driver, *written.items()))
        write(driver, (kind.document(dice)[0], None))
        erase(driver, kind.document(dice)[0])
        if dice.random() < 0.5:
            save(driver)
        if dice.random() < 0.5:
            driver.reopen()
        for _ in range(15):
            is_postgres, last = dice.random() < 0.4, driver.store.view(LEDGER).seq
            options = {"postgres": Postgres((), "UTC")} if is_postgres else {"strict": dice.random() < 0.1}
            if (where := dice.random()) < 0.2:
                options["seq"] = dice.randint(first, last)
            elif where < 0.5:
                transaction = options["transaction"] = Transaction(driver.store.view(LEDGER))
                for key, document in (kind.document(dice) for _ in range(6)):
                    transaction.write("t", key, canonicalize(document) if document["n"] else None)
            text = keyed.statement(dice, kind, is_postgres=is_postgres)
            found = run(driver, text, prefers_speed=True, **options)
            expected = scanning(driver, text, prefers_speed=True, **options)
            assert found.answer == expected.answer, (text, options)
            cheaper += found.documents < expected.documents
    assert cheaper > 0


@pytest.mark.parametrize("postgres", [None, Postgres((), "UTC")], ids=["partiql", "postgres"])
def test_the_cost_does_not_follow_the_table(driver, postgres):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    fill(driver, range(1, 2_001))
    for text in (
        "SELECT * FROM t ORDER BY id DESC LIMIT 10",
        "SELECT * FROM t ORDER BY id LIMIT 10",
        "SELECT * FROM t WHERE id > 95 ORDER BY id LIMIT 10",
        "SELECT * FROM t WHERE id < 1003 AND n > 0 ORDER BY id DESC LIMIT 10",
        "SELECT * FROM t WHERE id BETWEEN 10 AND 20",
        "SELECT * FROM t WHERE id > 1990",
        "SELECT MIN(id), MAX(id) FROM t",
        "SELECT t.id FROM t LEFT JOIN u ON u.w = t.n ORDER BY t.id DESC LIMIT 10",
        *([] if postgres else ["SELECT * FROM t BY k ORDER BY k DESC LIMIT 10"]),
    ):
        with pytest.MonkeyPatch.context() as patched:
            reads = CountedReads(driver.store.engine, patched)
            found = run(driver, text, postgres=postgres)
        assert found.answer == scanning(driver, text, postgres=postgres).answer
        assert (0 < found.documents < 40, reads.rows < 150) == (True, True), text


@pytest.mark.parametrize("form", ["INV/2026/{:04}", "{:08x}-0000", "2026-01-01T00:00:00.{:06}Z", "{:04}%"])
def test_text_keys_are_read_in_both_directions(driver, form):
    declare(driver, "id STRING PRIMARY KEY")
    values = [form.format(n) for n in range(1, 300)]
    committed(write(driver, *[(derived_key([each]), {"id": each}) for each in values]))
    for clause, wanted in (
        ("id > ? ORDER BY id", values[101:104]),
        ("id < ? ORDER BY id DESC", values[99:96:-1]),
    ):
        found = run(driver, f"SELECT VALUE id FROM t WHERE {clause} LIMIT 3", values[100])  # noqa: S608
        assert (found.answer[0], found.documents < 30) == ([*map(canonicalize, wanted)], True)


@pytest.mark.parametrize("sign", [1, -1])
def test_a_gap_between_integers_costs_nothing(driver, sign):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    fill(driver, [sign * n for n in (*range(1, 10_003), 41_385, 41_386, 99_999)])
    committed(write(driver, (str(sign * 99_999), None)))
    with pytest.MonkeyPatch.context() as patched:
        reads = CountedReads(driver.store.engine, patched)
        found = run(driver, NEWEST if sign > 0 else NEWEST.replace("DESC", ""))
    assert (numbers_of(found), reads.rows < 50) == ([sign * n for n in (41_386, 41_385, 10_002)], True)


def test_the_runs_of_a_survey_are_few_and_cover_all_integers():
    dice, survey = Random(1), KeySurvey(None)
    numbers = {dice.choice([1, -1]) * dice.randrange(10 ** dice.randint(1, 9)) for _ in range(3_000)}
    for each in dice.sample([*sorted(numbers)] * 2, 2 * len(numbers)):
        survey.note(str(each))
    found = integer_ranges(-(10**9), 10**9, survey.shapes)
    assert max(map(len, survey.shapes.integers.values())) == 2 * RUNS_MAX
    places = [[at for at, each in enumerate(found) if each.has(str(n))] for n in sorted(numbers)]
    assert (places, {*map(len, places)}) == (sorted(places), {1})


def test_a_key_that_is_noted_again_stays_in_one_run():
    survey = KeySurvey(None)
    for key in ("1000", "1600", "1400", "1600"):
        survey.note(key)
    assert survey.shapes.integers == {4: ("1000", "1400", "1600", "1600")}


def test_a_row_beyond_the_limit_does_not_fail_the_query(driver):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    fill(driver, range(10))
    text = "SELECT id FROM t WHERE 10 / (id - 6) > -99 ORDER BY id DESC LIMIT 3"
    assert run(driver, text, postgres=Postgres()).documents == 3


def test_a_read_in_order_gives_up_when_the_rows_are_far_apart(driver):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    fill(driver, range(1, 2_001))
    found = run(driver, "SELECT VALUE id FROM t WHERE id % 1500 = 1 ORDER BY id DESC LIMIT 3")
    assert numbers_of(found) == [1501, 1]
    assert 2_000 < found.documents < 2_700


def test_a_cosigned_answer_reads_what_other_releases_read(driver):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    fill(driver, range(100))
    assert run(driver, NEWEST, is_cosigned=True).documents == 100


@pytest.mark.parametrize("key", [1_000, 98, -5], ids=["longer", "among", "first"])
def test_a_transaction_that_has_read_the_newest_conflicts_with_a_new_row(driver, key):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    fill(driver, [] if key < 0 else [1, 97, 99, 100])
    transaction = Transaction(driver.store.view(LEDGER))
    run(driver, NEWEST, transaction=transaction)
    fill(driver, [key])
    conditions = transaction.reads.conditions()
    command = driver.transact(driver.put("u", "x", {}), conditions=conditions, read_seq=transaction.read_seq)
    assert refused(driver.one(command)).reason == "condition-failed"


@pytest.mark.parametrize(
    ("text", "conflicting"),
    [
        ("SELECT * FROM t BY k WHERE k LIKE 'a%' ORDER BY k DESC LIMIT 1", ["a1", "a99"]),
        ("SELECT MAX(k) FROM t BY k WHERE k LIKE 'a%'", ["a1", "a99"]),
        ("SELECT * FROM t WHERE id > 'a1' LIMIT 1", ["a1"]),
        ("SELECT * FROM t WHERE id > 'a.' AND id < 'a0'", ["a/", "a1", "a99", "z"]),
        ("SELECT * FROM t ORDER BY id DESC LIMIT 1", ["a/", "a1", "a99", "z"]),
    ],
)
def test_a_transaction_conflicts_with_no_more_than_a_scan(driver, text, conflicting):
    declare(driver, "id STRING PRIMARY KEY")
    committed(write(driver, *[(f"a{n}", {"id": f"a{n}"}) for n in range(10, 90)]))
    found = []
    for value in ("a/", "a1", "a99", "z")["BY k" in text :]:
        transaction = Transaction(driver.store.view(LEDGER))
        run(driver, text, transaction=transaction)
        committed(write(driver, (key := derived_key([value]), {"id": value})))
        conditions, seq = transaction.reads.conditions(), transaction.read_seq
        outcome = driver.one(driver.transact(driver.put("u", "x", {}), conditions=conditions, read_seq=seq))
        found += [value] * isinstance(outcome, Refused)
        committed(write(driver, (key, None)))
    assert found == conflicting


def test_a_range_of_document_keys_does_not_wait_for_the_survey(driver):
    fill(driver, range(3_000))
    driver.reopen()
    assert run(driver, "SELECT * FROM t BY k WHERE k LIKE '299%' ORDER BY k DESC LIMIT 1").documents == 11
    assert driver.store.machine.ledgers[LEDGER].tables["t"].key_survey.after is not None


def test_a_wide_range_counts_as_a_scan(driver):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    fill(driver, range(300))
    given = "SELECT * FROM t WHERE id > ? AND n = 3"
    assert run(driver, given, 0, scanned_max=100, refuses_scans=True).answer.kind == "query-too-large"
    assert run(driver, given, 250, scanned_max=100, refuses_scans=True).answer[0]


@pytest.mark.parametrize(("columns", "options"), [("*", {"is_cosigned": True}), ("t.a.b", {})])
def test_pages_keep_their_sizes_where_warnings_depend_on_them(driver, columns, options):
    committed(driver.one(driver.create_index("t", "by_n", "n")))
    fill(driver, range(300))
    for where in ("", "WHERE n = 1"):
        assert run(driver, f"SELECT {columns} FROM t {where} LIMIT 1", **options).documents == 16  # noqa: S608


def test_a_restart_keeps_the_survey_and_adds_the_later_keys(driver):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    fill(driver, range(2_000))
    save(driver)
    fill(driver, [10_000])
    driver.reopen()
    assert driver.store.machine.ledgers[LEDGER].tables["t"].key_survey.after is None
    assert numbers_of(run(driver, NEWEST)) == [10_000, 1_999, 1_998]


@pytest.mark.system
@pytest.mark.parametrize("saves", [False, True])
def test_the_survey_notices_what_0_7_has_written(driver, saves):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    fill(driver, range(2_000))
    driver.store.machine.ledgers[LEDGER].examined_size = 1  # Gives 0.7.0 something to save.
    save(driver)
    entry = encode_group([driver.transact(driver.put("t", "10000", {"id": 10_000}))], driver.now)
    driver.store.close()
    program = f"""
import pathlib, storage.learned, storage.store
store = storage.store.Store.open(pathlib.Path({str(driver.path)!r}))
state = store.machine.ledgers[{LEDGER!r}]
assert state.examined_size == 1
store.machine.apply(store.machine.applied_index + 1, {entry!r})
if {saves}: storage.learned.save_learned(store.engine, state)
store.close()
"""
    python(tree_of(V0_7), "-c", program)
    driver.store = Store.open(driver.path)
    assert numbers_of(run(driver, NEWEST)) == [10_000, 1_999, 1_998]


def test_a_filter_on_a_text_decodes_only_the_documents_that_have_it(driver):
    committed(write(driver, *[(f"k{n}", {"actor": f"u{n % 50}", "a.b": 1}) for n in range(200)]))
    text = "SELECT COUNT(*) FROM t WHERE actor = ?"
    assert run(driver, text, "u5", prefers_speed=True).documents == 4
    dotted = f"{text} AND t.a.b = 1"
    found = run(driver, dotted, "nobody", prefers_speed=True)
    assert (found.documents, found.answer) == (200, scanning(driver, dotted, "nobody").answer)
    assert run(driver, text.replace("COUNT(*)", "*"), "nobody", prefers_speed=True, scanned_max=100).answer[1]


def test_a_limit_sizes_the_first_page_of_an_index(driver):
    committed(driver.one(driver.create_index("t", "by_tenant", "tenant", "at")))
    committed(write(driver, *[(f"k{n}", {"tenant": "a", "at": n}) for n in range(200)]))
    found = run(driver, "SELECT * FROM t AS t WHERE t.tenant = 'a' ORDER BY t.\"at\" DESC LIMIT 20")
    assert len(found.answer[0]) == found.documents == 20


def test_a_range_read_before_the_survey_ends_conflicts_with_a_new_row(driver):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    fill(driver, range(0, 6_000, 2))
    driver.reopen()
    transaction = Transaction(driver.store.view(LEDGER))
    run(driver, "SELECT id FROM t WHERE id BETWEEN 10 AND 20", transaction=transaction)
    assert driver.store.machine.ledgers[LEDGER].tables["t"].key_survey.after is not None
    fill(driver, [15])
    conditions = transaction.reads.conditions()
    command = driver.transact(driver.put("u", "x", {}), conditions=conditions, read_seq=transaction.read_seq)
    assert refused(driver.one(command)).reason == "condition-failed"


def test_a_restart_adds_the_later_keys_of_an_indexed_table(driver):
    declare(driver, "id INT PRIMARY KEY", "n INT")
    committed(driver.one(driver.create_index("t", "by_n", "n")))
    fill(driver, range(2_000))
    save(driver)
    fill(driver, [10_000])
    driver.reopen()
    assert numbers_of(run(driver, NEWEST)) == [10_000, 1_999, 1_998]
