"""Cheap statements in the node's process: which qualify, their bounds, and that a worker answers the same."""

import asyncio
import gc
import weakref
from contextlib import nullcontext
from decimal import Decimal
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest
from msgspec.json import encode
from msgspec.structs import replace

from node.ledger.reads import Reads
from node.problems import Problem
from node.query import in_node, node_plans
from node.query.codec import JsonCodec
from node.query.cost_limits import cheap_names
from node.query.execution import execute, prepare
from node.query.messages import Answer, Postgres, Refusal, Rows, StatementRequest
from node.query.pages import ByKey, Page, SurveyIndex, TakeNumbers, WatchRanges
from node.service.query_workers import QueryWorkers
from node.service.statement_runs import run_whole
from stele.qldb.ion import read_text, write_binary
from stele.query.errors import EvaluationFailed
from stele.query.plan.statement import Plan
from stele.query.syntax.schema import Index, Table
from stele.query.values.decimals import DeclaredDecimal
from stele.query.values.indexed import Contents
from stele.rules.declaration import Declaration, Field
from stele.rules.field_notes import Identity
from stele.rules.table import TableEntry

BY_KEY = "SELECT * FROM t BY id WHERE id = ?"
ADD = "UPDATE t BY id SET n = n + ? WHERE id = ? RETURNING ALL NEW *"
DECLARED = prepare("CREATE TABLE d (n DECIMAL(9, 2) CHECK (n >= 0))", [], "json", False).plan.schema_change
ENTRY = TableEntry("t", "active")
TABLES = [
    Table(ENTRY, (Index("by_n", ("n",), contents=(Contents(),)),)),
    Table(TableEntry("watched", "active"), (Index("by_n", ("n",), is_watched=True),)),
    Table.new("d", DECLARED.declaration),
    Table(TableEntry("closed", "active"), may_write=False),
]
DOCUMENTS = {
    "a": {"n": 5, "name": "x"},
    "text": {"n": "5.00"},
    "long": {"name": "x" * 17_000},
    "wide": {"n": [0] * 600},
    "half": {"n": [0] * 400},
    "huge": {"n": "1e3000"},
}


class Pages:
    """Stands for StatementReads. `read` returns the page for a request."""

    def __init__(self, read):
        self.read, self.pin, self.log_for = read, Mock(), Mock()
        self.sender = SimpleNamespace(unless_gone=nullcontext)
        self.views = SimpleNamespace(reads=Reads(None, None, None))

    async def page(self, wanted):
        page = self.read(wanted)
        return await page if isinstance(page, asyncio.Future) else page


class Node:
    """Workers over DOCUMENTS, of which every table has all, and every index only "a"."""

    def __init__(self):
        self.workers, self.in_worker = QueryWorkers(), 0
        in_worker = self.workers._in_worker

        def counted(*arguments):
            self.in_worker += 1
            return in_worker(*arguments)

        self.workers._in_worker = counted

    def whole(self, ask, read):
        return run_whole(self.workers, Pages(read), ask)

    async def run(self, ask, ledger_id=b"l"):
        """All that a caller can see of a statement."""
        read = []

        def page(wanted):
            read.append(wanted)
            if isinstance(wanted, SurveyIndex | WatchRanges):
                return Page([], contents=(Contents(),))
            key = wanted.key if isinstance(wanted, ByKey) else "a"
            return Page([(key, encode(DOCUMENTS[key]))] if key in DOCUMENTS else [])

        try:
            found = replace(await self.whole(replace(ask, ledger_id=ledger_id), page), cheap_names=None)
        except Problem as problem:
            found = problem.encoded()
        return found, read, self.workers.statistics.of(ledger_id)


def asked(statement, *parameters, **more):
    ask = StatementRequest(statement, [*parameters], TABLES, 100, None, 10, 1 << 20, new_keys=("new",))
    return replace(ask, **more)


def ion(statement, *parameters):
    return asked(statement, *[write_binary(read_text(each)) for each in parameters], codec="ion")


@pytest.fixture
async def node():
    made = Node()
    yield made
    await made.workers.close()


async def compare(node, admitted, ask, *, is_in_node):
    """Run `ask` in a worker, and again after `admitted` has shown that its text is cheap."""
    node.workers.in_node = in_node.InNode()
    ledger_id = b"%d" % node.in_worker
    expected = await node.run(ask, ledger_id + b"worker")
    await node.run(admitted)
    before, given = node.in_worker, repr(ask)
    assert await node.run(ask, ledger_id + b"node") == expected
    assert (node.in_worker == before) == is_in_node, ask
    assert repr(ask) == given
    return expected[0]


@pytest.mark.system
async def test_the_node_answers_as_a_worker_does(node):
    declared = "UPDATE d BY id SET n = n - ? WHERE id = ? RETURNING ALL NEW n"
    for ask in (
        asked(BY_KEY, "a"),
        asked(BY_KEY, "absent"),
        asked(BY_KEY, "a", rows_max=None),
        asked("SELECT n FROM T WHERE n = ? AND name <> 'y'", 5),
        asked("SELECT n FROM watched WHERE n = ?", 5),
        asked("SELECT * FROM t WHERE n = 5 ORDER BY name"),
        asked("SELECT * FROM t WHERE n > ? ORDER BY n DESC LIMIT 5", 1),
        asked("SELECT * FROM t WHERE name = 'x' LIMIT 5"),
        asked("SELECT ? AS v FROM t BY id WHERE id = 'a'", "1.50", types={"0": "decimal"}),
        asked(ADD, 2, "a"),
        asked(declared, "1.25", "text", types={"0": "decimal"}),
        asked("INSERT INTO t ?", {"n": 1}),
        asked("INSERT INTO t VALUE {'n': ?, 'tags': [1, 2]} AT ?", 1, "b"),
        asked("DELETE FROM t WHERE n = ?", 5),
        ion("SELECT * FROM watched WHERE n = ?", "5"),
        ion("UPDATE watched SET n = n - ?, since = ? WHERE n = ?", "1.50", "2020-01-02T", "5"),
        ion("INSERT INTO t VALUE ? AT ?", "{n: 1.0, kind: a::b}", "b"),
    ):
        assert not isinstance(await compare(node, ask, ask, is_in_node=True), bytes), ask
    typed = "SELECT n FROM t BY id WHERE id = ? AND n > 1"
    for admitted, ask in (
        (asked(typed, "a"), asked(typed, "text")),
        (asked(BY_KEY, "a"), asked(BY_KEY, 5)),
        (asked(BY_KEY, "a"), asked(BY_KEY)),
        (asked(BY_KEY, "a"), asked(BY_KEY, "a", size_bytes_max=3)),
        (asked(ADD, 2, "a"), asked(ADD, "x", "a", strict=True)),
        (asked(declared, 1, "text"), asked(declared, 0.001, "text")),
    ):
        assert isinstance(await compare(node, admitted, ask, is_in_node=True), bytes), ask


async def test_a_worker_takes_over_beyond_a_bound_and_no_page_is_read_twice(node):
    for key in ("long", "wide", "huge"):
        await compare(node, asked(BY_KEY, "a"), asked(BY_KEY, key), is_in_node=False)
    for number in ("x" * 3000, [0] * 300, 1e300, "1e-3000"):
        await compare(node, asked(ADD, 1, "a"), asked(ADD, number, "a"), is_in_node=False)
    await compare(node, ion(ADD, "1", '"a"'), ion(ADD, str(Decimal(10**50)) + ".", '"a"'), is_in_node=False)
    copies = "UPDATE t BY id SET a = n, b = n WHERE id = ?"
    await compare(node, asked(copies, "a"), asked(copies, "half"), is_in_node=False)


async def test_an_ordinary_page_runs_in_the_node_and_a_long_one_is_begun_there_once(node):
    ask = asked("SELECT * FROM t WHERE n = ?", 5)

    async def begun(rows):
        """How often the statement begins in the node, and in a worker."""

        def page(wanted):
            document = encode({"n": 5} | dict.fromkeys("abcdefghij", "some text"))
            return Page([(f"k{number}", document) for number in range(rows)])

        before = node.in_worker
        with patch.object(in_node, "execute", side_effect=in_node.execute) as execute:
            assert (await node.whole(ask, page)).lines.count(b"\n") == rows
        return execute.call_count, node.in_worker - before

    found = [await begun(rows) for rows in (16, 16, 50, 50, 50, 16, 16)]
    assert found == [(0, 1), (1, 0), (1, 1), (0, 1), (0, 1), (0, 1), (1, 0)]


async def test_a_kept_plan_is_not_used_for_other_permissions_or_indexes(node):
    by_index = "SELECT * FROM t WHERE n = ?"
    for ask, table, is_refused in (
        (asked(ADD, 1, "a"), Table(ENTRY, may_write=False), True),
        (asked(BY_KEY, "a"), Table(ENTRY, may_read=False), True),
        (asked(BY_KEY, "a"), Table(TableEntry("t", "dropped")), True),
        (asked(by_index, 5), Table(ENTRY), False),
    ):
        await compare(node, ask, ask, is_in_node=True)
        before = node.in_worker
        found, *_ = await node.run(replace(ask, tables=[table]))
        assert (isinstance(found, bytes), node.in_worker) == (is_refused, before + 1)


@pytest.mark.parametrize("error", [Problem("overloaded", "no turn"), EvaluationFailed("no turn")])
async def test_the_error_of_a_read_is_not_taken_for_that_of_the_statement(node, error):
    await node.run(ask := asked(BY_KEY, "a"))
    with pytest.raises(type(error)) as raised:
        await node.whole(ask, Mock(side_effect=error))
    assert (raised.value, node.in_worker) == (error, 1)


async def test_a_run_waits_for_a_counter_once_and_can_be_cancelled(node):
    column = Field("INT", name="id").with_note("identity", Identity("serial", 1, 1, 1, 999).note)
    table = Table.new("s", Declaration((column,)))
    ask = asked("INSERT INTO s DEFAULT VALUES RETURNING id", postgres=Postgres(), tables=[table])
    await node.whole(ask, lambda wanted: Page([], numbers=[1]))
    waiting = asyncio.Queue()

    def wait(wanted):
        if not isinstance(wanted, TakeNumbers):
            return Page([])
        waiting.put_nowait(page := asyncio.get_running_loop().create_future())
        return page

    tasks = [asyncio.create_task(node.whole(ask, wait)) for _ in range(3)]
    (await waiting.get()).set_result(Page([], numbers=[77]))
    (await waiting.get()).set_exception(ConnectionError())
    last = await waiting.get()
    tasks[2].cancel()
    found, failed, cancelled = await asyncio.gather(*tasks, return_exceptions=True)
    assert b'["77"]' in found.lines
    assert (type(failed), type(cancelled)) == (ConnectionError, asyncio.CancelledError)
    assert last.cancelled()
    assert (node.in_worker, waiting.qsize()) == (1, 0)


async def test_no_number_is_taken_twice_if_a_run_begins_again_with_other_random_values(node):
    column = Field("INT", name="n").with_note("identity", Identity("serial", 1, 1, 1, 999).note)
    table = Table.new("s", Declaration((column,)))
    ask = asked("INSERT INTO s DEFAULT VALUES", postgres=Postgres(), tables=[table])
    await node.whole(ask, lambda wanted: Page([], numbers=[1]))
    keys, numbers, read = count(), count(1), []

    def evaluate(*arguments):
        reader = arguments[4]
        reader.read(ByKey("s", f"random{next(keys)}"))
        read.append(reader.read(TakeNumbers("s", "n", 1)).numbers)
        return Answer(b"")

    with patch.object(in_node, "execute", evaluate):
        await node.whole(
            ask, lambda each: Page([], numbers=[next(numbers)] if type(each) is TakeNumbers else ())
        )
    assert (read, next(numbers), node.in_worker) == ([[1]], 2, 1)


async def test_a_run_reads_no_further_page_after_a_slow_one(node, monkeypatch):
    ask = asked("SELECT * FROM watched WHERE n = ?", 5)
    await compare(node, ask, ask, is_in_node=True)
    monkeypatch.setattr(in_node, "thread_time", count().__next__)
    await compare(node, ask, ask, is_in_node=False)


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT * FROM t",
        "SELECT * FROM t WHERE n > 1",
        "SELECT * FROM t WHERE n > 1 ORDER BY n",
        "SELECT * FROM t WHERE n = 1 ORDER BY UPPER(name) LIMIT 5",
        "SELECT * FROM t WHERE name = 'x'",
        "SELECT * FROM t WHERE n = 1 AND name LIKE '%x%'",
        "SELECT name || name FROM t WHERE n = 1",
        "SELECT UPPER(name) FROM t WHERE n = 1",
        "SELECT (SELECT 1 FROM t.tags) FROM t WHERE n = 1",
        "SELECT 1 FROM t, t.tags AS a WHERE t.n = 1",
        "SELECT 1 FROM t LET n * n AS m WHERE n = 1",
        "SELECT (tags[*]) FROM t WHERE n = 1",
        "SELECT n * 1e300 FROM t WHERE n = 1",
        "SELECT * FROM history(t) AS h WHERE h.metadata.id = 'a'",
        "SELECT " + " + ".join("n" * 40) + " FROM t WHERE n = 1",  # noqa: S608
        BY_KEY + " " * 600,
        "FROM t AS x, x.tags AS a WHERE x.n = 1 SET a.b = 1",
        "INSERT INTO t SELECT * FROM t WHERE n = 1",
        "EXPLAIN " + BY_KEY,
        "DROP TABLE t",
    ],
)
def test_other_plans_are_not_cheap(statement):
    assert cheap_names(statement, prepare(statement, TABLES, "json", False).plan) is None


def test_planning_in_the_node_and_its_caches_are_bounded(monkeypatch):
    now_s, planned = 1000.0, []
    monkeypatch.setattr(node_plans, "monotonic", lambda: now_s)
    monkeypatch.setattr(node_plans, "thread_time", lambda: len(planned) * 0.001)
    monkeypatch.setattr(node_plans, "prepare", lambda *key: planned.append(key) or prepare(*key))
    monkeypatch.setattr(node_plans, "NAMES_SIZE_BYTES_MAX", 5_000)
    monkeypatch.setattr(node_plans, "PLANS_SIZE_BYTES_MAX", 200_000)
    cheap = in_node.InNode()
    for number in range(2000):
        now_s += 0.001
        ask = asked(f"SELECT a{number} FROM t WHERE n = 1")  # noqa: S608
        assert cheap.attempt(ask, None) is None
        cheap.plans.admit(ask, frozenset("t"))
        cheap.attempt(ask, None)
    # 2 % of two seconds, and 10 ms at first.
    assert 45 <= len(planned) <= 52
    assert 0 < cheap.plans._names.size_bytes <= 5_000
    assert 0 < cheap.plans._plans.size_bytes <= 200_000


def rows_of(values, **options):
    """The lines or the refusal of a query that finds these values, without a worker."""
    ask = replace(asked("SELECT VALUE 1"), **options)

    def rows(*_):
        for each in values:
            if isinstance(each, Exception):
                raise each
            yield each

    with patch.object(Plan, "rows", rows):
        prepared, sent = prepare(ask.statement, TABLES, "json", False), []
        found = execute(ask, prepared, TABLES, JsonCodec(), None, sent.append)
    if isinstance(found, Refusal):
        return found.message
    return b"".join([each.lines for each in (*sent, found) if isinstance(each, Rows | Answer)])


@pytest.mark.parametrize("reads_all_digits", [False, True])
def test_rows_that_are_encoded_together_equal_those_of_a_stream(reads_all_digits):
    plain = [{"n": number, "s": "a\tb\n", "b": None} for number in range(40)]
    for odd in ({"n": 2.0}, {"n": 2**60}, {"n": DeclaredDecimal("1.50")}, {"n": [1]}, 7, {"s": "x" * 70_000}):
        for place in (0, 31, 32, 40):
            values = [*plain[:place], odd, *plain]
            streamed = rows_of(values, reads_all_digits=reads_all_digits, rows_max=None)
            assert rows_of(values, reads_all_digits=reads_all_digits) == streamed
    with patch.object(JsonCodec, "row", side_effect=AssertionError):
        assert rows_of(plain, reads_all_digits=reads_all_digits).count(b"\n") == 40


def test_the_limits_of_an_answer_are_exact_and_precede_a_later_error():
    values = [{"n": 1}] * 5
    assert rows_of(values, rows_max=5, size_bytes_max=40) == b'{"n":1}\n' * 5
    for later in ([], [EvaluationFailed("later")]):
        assert "more than 4 rows" in rows_of(values + later, rows_max=4)
        assert "more than 39 bytes" in rows_of(values + later, size_bytes_max=39)


async def test_a_run_in_the_node_is_freed_without_the_garbage_collector(node):
    await node.run(ask := asked("SELECT * FROM t WHERE n > ? ORDER BY n LIMIT 5", 1))
    pages = Pages(lambda wanted: Page([("a", b'{"n":5}')]))
    alive = weakref.ref(pages)
    gc.disable()
    try:
        await run_whole(node.workers, pages, ask)
        del pages
        assert (alive(), node.in_worker) == (None, 1)
    finally:
        gc.enable()
