"""Queries by indexes and keys: the same answers as without any, from fewer documents."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime, timedelta
from functools import partial
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stele.query.errors import QueryError
from stele.query.execute.run import Run
from stele.query.plan.changes import Change
from stele.query.plan.statement import plan
from stele.query.syntax.schema import Index
from stele.query.values import ranges
from stele.query.values.model import MISSING
from stele.query.values.order import order_key
from stele.query.values.timestamps import Timestamp
from tests.query import naive, random_queries
from tests.query.indexed import PAGE_DOCUMENTS, Indexed


def test_a_time_is_looked_for_among_texts() -> None:
    tables = {"t": {"a": {"x": "2026-12-22"}, "b": {"x": "2027"}, "c": {"x": 1}}}
    indexed = Indexed(tables, {"t": [Index("i", ("x",))]})
    found = plan("SELECT * FROM t WHERE x < `2026-12-23`", tables, indexes=indexed.indexes, permissive=True)
    assert list(found.rows(indexed.tables)) == [{"x": "2026-12-22"}]


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT VALUE t.n FROM t WHERE seen = (SELECT MAX(CAST(u.noted AS TIMESTAMP)) FROM u)",
        "SELECT VALUE t.n FROM t WHERE seen IN (SELECT CAST(u.noted AS TIMESTAMP) FROM u)",
        "SELECT VALUE t.n FROM (SELECT CAST(u.noted AS TIMESTAMP) AS s FROM u) AS k, t WHERE t.seen = k.s",
    ],
)
def test_an_index_finds_texts_for_a_time_of_a_subquery(statement: str) -> None:
    seen = {f"{day:02}": {"n": day, "seen": f"2026-01-{day:02}T23:00:00-05:00"} for day in range(1, 31)}
    indexes = {"t": [Index("i", ("seen",))]}
    node = Indexed({"t": seen, "u": {"a": {"noted": "2026-01-06T04:00:00Z"}}}, indexes)
    assert list(plan(statement, ("t", "u"), indexes=indexes).rows(node.tables)) == [5]
    assert node.documents_read < 6


@pytest.mark.system
@settings(max_examples=100, deadline=None)
@given(st.integers(0, 2**32).map(Random))
def test_indexes_change_no_answer(dice: Random) -> None:
    tables = {"a": random_queries.documents(dice), "b": random_queries.documents(dice)}
    node = Indexed(tables, {name: random_queries.indexes(dice) for name in tables})
    node.sizes = {name: dice.choice((0, 30, 1000)) for name in tables}  # Some joins change their way.
    node.history = {name: list(random_queries.documents(dice).items()) for name in tables}
    names = random_queries.TABLES * 2 + random_queries.PAST
    text, sorted_by = random_queries.Queries(dice, names).one()
    stored = [*tables["a"].values(), *tables["b"].values()]
    parameters = [random_queries.parameter(dice, stored) for _ in range(text.count("?"))]
    try:
        states = {
            name: node.revisions(moment((Run({}, ()),)))
            for name, moment in plan(text, tables).past_tables.items()
        }
        expected = naive.answer(text, {**tables, **states}, parameters)
    except QueryError:
        return  # Whether a query fails may depend on the documents that it reads.
    first = dice.choice((0, 0, 0, 1, 3))
    last = dice.choice((None, None, first, first + 1, first + 4))
    text += "" if last is None else f" LIMIT {last - first}"
    text += f" OFFSET {first}" if first else ""
    found = list(plan(text, tables, indexes=node.indexes, permissive=True).rows(node.tables, parameters))
    if sorted_by:
        keys, wanted = ([order_key(row[-sorted_by:]) for row in rows] for rows in (found, expected))
        assert keys == wanted[first:last], text
    rest = sorted(map(order_key, expected))
    for each in map(order_key, found):
        assert each in rest, text
        rest.remove(each)
    assert len(found) == len(expected[first:last]), text


@pytest.mark.system
def test_an_index_has_the_answers_of_each_condition() -> None:
    """Numbers, booleans and texts that look like them are in one field."""
    values = [*random_queries.VALUES, *random_queries.RARE, "1", "2.0", "true", "2026-06-30"]
    tables = {"t": {str(place): {"x": each} for place, each in enumerate(values) if each is not MISSING}}
    node = Indexed(tables, {"t": [Index("by_x", ("x",))]})
    patterns = ("%", "1%", "1", "_", "-%", "2026%", "TRU_", "f%")
    conditions = [f"x {like} '{each}'" for each in patterns for like in ("LIKE", "ILIKE", "NOT LIKE")]
    for literal in random_queries.LITERALS:
        conditions += [f"x {operator} {literal}" for operator in ("=", "<>", "<", ">=")]
        conditions += [f"x IN ({literal}, 2)", f"{literal} > x", f"NOT x = {literal}"]

    def keys(text: str, indexes: Any) -> list[str] | None:
        try:
            return sorted(plan(text, tables, indexes=indexes).rows(node.tables))
        except QueryError:
            return None

    for condition in conditions:
        text = f"SELECT VALUE id FROM t BY id WHERE {condition}"  # noqa: S608
        found, expected = (
            [keys(hint + text, each) for hint in ("", "/*+ permissive */")] for each in (node.indexes, {})
        )
        assert found == expected, condition


@pytest.mark.parametrize("indexes", [{}, {"t": [Index("i", ("x",))]}])
@pytest.mark.parametrize(
    ("condition", "keys"),
    [
        ("x < '2025-01-31T00:00:00+00:00'", ["a"]),
        ("x > '2025-01-31T00:00:00.000000Z'", ["d"]),
        ("x < '2025-01-31T01:00:00+02:00'", ["a"]),
        ("x BETWEEN '2025-01-31' AND '2025-01-31T12:00:00Z'", ["b", "c"]),
        ("x > '2025-01-31T23:00:00-02:00'", []),
    ],
)
def test_times_in_several_formats_are_compared_as_times(
    condition: str, keys: list[str], indexes: dict[str, list[Index]]
) -> None:
    days = {"a": "2025-01-30", "b": "2025-01-31", "c": "2025-01-31T00:00:00Z", "d": "2025-01-31T18:00:00Z"}
    node = Indexed({"t": {key: {"x": each} for key, each in days.items()}}, indexes)
    for statement in ("SELECT VALUE id FROM t BY id WHERE", "DELETE FROM t WHERE"):
        found = plan(f"{statement} {condition}", ["t"], indexes=indexes)
        is_query = statement.startswith("SELECT")
        rows = found.rows(node.tables) if is_query else [each.key for each in found.changed(node.tables)]
        assert sorted(map(str, rows)) == keys


@pytest.mark.parametrize("field", ["a.b", '"a.b"', 'c."a.b"', '"a b"'])
def test_a_missing_index_is_named_as_it_is_created(field: str) -> None:
    (reading,) = plan(f"SELECT * FROM t WHERE t.{field} = 3", ["t"]).readings  # noqa: S608
    assert reading.missing_index == f"CREATE INDEX ON t ({field})"


def outcome(changed: Callable[[], Iterable[Change]]) -> list[Any] | None:
    """The changes in any order; None if the statement is refused."""
    try:
        return sorted(map(order_key, changed()))
    except QueryError:
        return None


@pytest.mark.system
@settings(max_examples=100, deadline=None)
@given(st.integers(0, 2**32).map(Random))
def test_indexes_change_no_statement(dice: Random) -> None:
    """Nor whether it is refused, which depends on the types in all documents."""
    tables = {"a": random_queries.documents(dice), "b": random_queries.documents(dice)}
    node = Indexed(tables, {name: random_queries.indexes(dice) for name in tables})
    text = random_queries.Queries(dice).change()
    parameters = [random_queries.parameter(dice, tables["a"].values()) for _ in range(text.count("?"))]
    found = outcome(lambda: plan(text, tables, indexes=node.indexes).changed(node.tables, parameters))
    assert found == outcome(lambda: naive.changed(text, tables, parameters)), text


@pytest.mark.system
@settings(max_examples=100, deadline=None)
@given(st.integers(0, 2**32).map(Random))
def test_indexes_change_no_inserted_document(dice: Random) -> None:
    tables = {"a": random_queries.documents(dice), "b": random_queries.documents(dice)}
    query, _ = random_queries.Queries(dice).one()
    text = f"INSERT INTO a SELECT VALUE {{'q': q}} FROM ({query}) AS q"  # noqa: S608
    parameters = [random_queries.parameter(dice, tables["a"].values()) for _ in range(text.count("?"))]
    found = []
    for has_indexes in (True, False):
        indexes = {name: random_queries.indexes(dice) if has_indexes else [] for name in tables}
        node = Indexed(tables, indexes)
        node.sizes = {name: dice.choice((0, 30, 1000)) for name in tables}
        found.append(outcome(partial(_changes, text, node, parameters)))
    assert found[0] == found[1], text


def _changes(text: str, node: Indexed, parameters: Sequence[Any]) -> Iterable[Change]:
    return plan(text, ("a", "b"), indexes=node.indexes).changed(node.tables, parameters)


@given(
    st.datetimes(datetime(1900, 1, 1), datetime(2100, 1, 1)),
    st.timedeltas(timedelta(days=-40), timedelta(days=40)),
    st.integers(-1439, 1439),
    st.sampled_from((5, 8, 10, 25)),
)
def test_a_range_of_times_holds_the_texts_that_are_such_times(
    moment: datetime, distance: timedelta, offset_min: int, length: int
) -> None:
    """Whatever their precision and time zone."""
    zone = f"{'-' if offset_min < 0 else '+'}{abs(offset_min) // 60:02}:{abs(offset_min) % 60:02}"
    full = (moment + distance).replace(microsecond=0).isoformat() + zone
    text = f"{full[: length - 1]}T" if length < 10 else full[:length]
    bound = Timestamp.parse(moment.replace(microsecond=0).isoformat() + "Z")
    difference_ns = Timestamp.parse(text).instant_ns - bound.instant_ns
    for later, is_meant in ((True, difference_ns >= 0), (False, difference_ns <= 0)):
        spans = ranges.times(bound, later=later)
        assert any(low <= order_key(text) < high for low, high in spans) or not is_meant


@pytest.mark.parametrize(
    "condition", ["x = ?", "x >= ?", "x < ?", "x LIKE ?", "id = ?", "id > ?", "id LIKE ?"]
)
def test_requests_for_documents_are_short(condition: str) -> None:
    """However long the value is that they are compared with."""
    node = Indexed({"t": {"a": {"x": "a"}, "b": {"x": "b"}}}, {"t": [Index("i", ("x",))]})
    wanted = plan(f"SELECT VALUE id FROM t BY id WHERE {condition}", ["t"], indexes=node.indexes)  # noqa: S608
    expected = {"x >= ?": ["b"], "x < ?": ["a"], "id > ?": ["b"]}
    assert list(wanted.rows(node.tables, ["a" * 1_000_000])) == expected.get(condition, [])
    assert node.request_size_bytes_max < 2_500


CARS = {
    f"car-{number:03}": {
        "n": number,
        "make": ("Saab", "Volvo", "Tatra")[number % 3],
        "year": 1950 + number // 3,
        "owner": {"id": f"owner-{number % 10}"},
    }
    for number in range(150)
}
OWNERS = {f"owner-{number}": {"id": f"owner-{number}", "name": f"name {number}"} for number in range(20)}
INDEXES = {
    "cars": (
        Index("by_make", ("make", "year")),
        Index("by_n", ("n",), unique=True),
        Index("by_owner", ("owner.id",)),
    )
}


@pytest.mark.parametrize(
    ("statement", "rows", "documents_read"),
    [
        # Equalities on the first fields, then a range.
        ("SELECT * FROM cars WHERE n = 7", 1, 1),
        ("SELECT * FROM cars WHERE make = 'Saab'", 50, 50),
        ("SELECT * FROM cars WHERE year > 1990 AND make = 'Saab'", 9, 9),
        ("SELECT * FROM cars WHERE make = 'Saab' AND year BETWEEN 1960 AND 1962", 3, 3),
        ("SELECT * FROM cars WHERE n IN (3, 5, 500, 5) AND make = 'Saab'", 1, 2),
        ("SELECT * FROM cars WHERE n = 3 OR 5 = n", 2, 2),
        ("SELECT * FROM cars WHERE make LIKE 'Sa%' AND n < 500", 50, 50),
        # An index for each side of an OR, and each document once.
        ("SELECT * FROM cars WHERE n = 3 OR owner.id = 'owner-4' OR n IN (4, 5)", 17, 18),
        ("SELECT * FROM cars BY id WHERE id = 'car-001' OR make = 'Saab' AND year = 1960", 2, 2),
        ("SELECT * FROM cars AS c WHERE c.owner.id IS NULL", 0, 0),
        # A range stays within its type.
        ("/*+ permissive */ SELECT * FROM cars WHERE make > 5", 0, 0),
        # Keys.
        ("SELECT * FROM cars BY id WHERE id IN ('car-007', 'car-008', 'none')", 2, 2),
        ("SELECT * FROM cars BY id WHERE id LIKE 'car-14%'", 10, 10),
        ("SELECT * FROM cars BY id WHERE id >= 'car-147'", 3, 3),
        # The inner side of a join, and a subquery once a run.
        (
            "SELECT c.n, o.name FROM owners AS o, cars AS c WHERE o.id = c.owner.id AND o.name = 'name 3'",
            15,
            35,
        ),
        (
            "SELECT c.n, o.name FROM cars AS c JOIN owners AS o BY key ON key = c.owner.id WHERE c.n = 4",
            1,
            2,
        ),
        ("SELECT * FROM cars WHERE n IN (SELECT VALUE 3 FROM owners)", 1, 21),
        # An order that an index has ends with LIMIT, after the page that it has begun.
        ("SELECT n FROM cars ORDER BY n DESC LIMIT 2", 2, PAGE_DOCUMENTS),
        ("SELECT n FROM cars WHERE make = 'Saab' ORDER BY year LIMIT 2", 2, PAGE_DOCUMENTS),
        ("SELECT * FROM cars BY id WHERE id > 'car-003' ORDER BY id LIMIT 3", 3, 1 + PAGE_DOCUMENTS),
        ("SELECT n FROM cars ORDER BY year LIMIT 2", 2, 150),
        # The first entry of an index is the minimum.
        ("SELECT MAX(n) FROM cars", 1, PAGE_DOCUMENTS),
        ("SELECT MIN(year) FROM cars WHERE make = 'Saab' AND year > 1960", 1, PAGE_DOCUMENTS),
        ("SELECT MAX(owner.none) FROM cars", 1, 150),
        ("SELECT MAX(year) FROM cars", 1, 150),
    ],
)
def test_few_documents_are_read(statement: str, rows: int, documents_read: int) -> None:
    node = Indexed({"cars": CARS, "owners": OWNERS}, INDEXES)
    found = list(plan(statement, ("cars", "owners"), indexes=INDEXES).rows(node.tables))
    assert (len(found), node.documents_read) == (rows, documents_read)


@pytest.mark.parametrize(
    ("condition", "documents_read"),
    [
        ("a = 5", 1),
        ("a = 7", 0),
        ("b = 5", None),
        ("b IS INT AND b = 5", 1),
        ("b IS INT AND b > 5", 46),
        ("b IS STRING AND b = '5'", 0),
        ("kind = 'n' AND b = 5", 1),
    ],
)
def test_statements_that_write_read_values_of_other_types(condition: str, documents_read: int | None) -> None:
    """Unless a condition excludes them: it is an error that they have another type."""
    documents = {
        f"{number:02}": {"a": number, "b": number if number % 2 else str(number), "kind": "tn"[number % 2]}
        for number in range(100)
        if number != 7
    }
    node = Indexed(
        {"t": documents}, {"t": [Index("a", ("a",)), Index("b", ("b",)), Index("k", ("kind", "b"))]}
    )
    statement = f"DELETE FROM t WHERE {condition}"  # noqa: S608
    changes = plan(statement, ["t"], indexes=node.indexes).changed(node.tables)
    if documents_read is None:
        with pytest.raises(QueryError, match="document '00', field b: a text never equals a number"):
            list(changes)
    else:
        assert (len(list(changes)), node.documents_read) == (documents_read, documents_read)


@pytest.mark.parametrize(
    ("statement", "steps"),
    [
        ("SELECT * FROM cars WHERE n = 3 AND x = 1", ["SEARCH cars USING INDEX by_n (n=?)"]),
        (
            "SELECT * FROM cars AS c WHERE year > 1990 AND c.make IN ('Saab', 'Tatra') ORDER BY n",
            ["SEARCH cars AS c USING INDEX by_make (make IN ? AND year>?)", "SORT BY n"],
        ),
        ("SELECT * FROM cars BY id WHERE id LIKE 'car-1%'", ["SEARCH cars USING DOCUMENT KEY (id LIKE ?)"]),
        (
            "SELECT * FROM history(cars) BY id WHERE id = 'car-1'",
            ["SEARCH history(cars) AS cars USING DOCUMENT KEY (id=?)"],
        ),
        (
            "SELECT * FROM _ql_committed_cars AS c BY id WHERE id = 'car-1'",
            ["SEARCH _ql_committed_cars AS c USING DOCUMENT KEY (id=?)"],
        ),
        ("SELECT * FROM cars ORDER BY n DESC LIMIT 3", ["SCAN cars USING INDEX by_n"]),
        (
            "SELECT * FROM cars, owners AS o WHERE o.id = cars.year ORDER BY cars.make, o.name LIMIT 3",
            [
                "SCAN cars",
                "SCAN owners AS o",
                "SEARCH o USING HASH TABLE (id=?)",
                "TOP-N SORT BY make, name",
            ],
        ),
        (
            "SELECT c.n FROM cars AS c JOIN owners AS o ON o.id = c.x AND o.name = c.y",
            ["SCAN cars AS c", "SCAN owners AS o", "SEARCH o USING HASH TABLE (id=? AND name=?)"],
        ),
        *[
            (
                f"{statement} owners AS o WHERE o.id = cars.x AND o.name = cars.y",
                ["SCAN cars", "SCAN owners AS o", "SEARCH o USING HASH TABLE (id=? AND name=?)"],
            )
            for statement in ("DELETE FROM cars USING", "UPDATE cars SET x = 1 FROM")
        ],
        (
            "SELECT * FROM cars WHERE n = 3 OR make = 'Saab' AND year > 1990",
            [
                "MULTI-INDEX OR",
                "  SEARCH cars USING INDEX by_n (n=?)",
                "  SEARCH cars USING INDEX by_make (make=? AND year>?)",
            ],
        ),
        # The owner first, whichever stands first.
        (
            "SELECT * FROM cars AS c JOIN owners AS o BY id ON o.id = c.owner.id WHERE id = 'owner-1'",
            [
                "SEARCH owners AS o USING DOCUMENT KEY (id=?)",
                "SEARCH cars AS c USING INDEX by_owner (owner.id=?)",
            ],
        ),
        (
            "DELETE FROM cars WHERE n IN (SELECT VALUE n FROM owners)",
            ["SUBQUERY", "  SCAN owners", "SEARCH cars USING INDEX by_n (n IN ?)"],
        ),
    ],
)
def test_explain_says_what_a_statement_does(statement: str, steps: list[str]) -> None:
    explained = plan(f"EXPLAIN {statement}", ("cars", "owners"), indexes=INDEXES).rows({})
    assert explained == [{"step": each} for each in steps]


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT * FROM cars AS c WHERE EXISTS (SELECT 1 FROM owners AS o WHERE o.id = c.year AND o.x = 1)",
        "SELECT (SELECT name FROM owners AS o WHERE c.year = o.id ORDER BY name LIMIT 1) AS n FROM cars AS c",
        "UPDATE cars SET x = (SELECT COUNT(*) FROM owners AS o WHERE o.id = cars.owner.id)",
        "DELETE FROM cars WHERE (SELECT MAX(o.n) FROM owners AS o WHERE o.id = cars.year) > 3",
    ],
)
def test_a_subquery_finds_the_rows_for_an_outer_one_by_a_hash_table(statement: str) -> None:
    explained = plan(f"EXPLAIN {statement}", ("cars", "owners"), indexes=INDEXES).rows({})
    assert {"step": "  SEARCH o USING HASH TABLE (id=?)"} in explained


@pytest.mark.parametrize(
    ("statement", "step"),
    [
        (
            "SELECT (SELECT COUNT(*) FROM owners AS o WHERE o.n >= c.year AND o.n < c.x) FROM cars AS c",
            "  SEARCH o USING SORTED COPY (n>=? AND n<?)",
        ),
        (
            "SELECT c.n FROM cars AS c JOIN owners AS o ON o.n BETWEEN c.year AND c.x",
            "SEARCH o USING SORTED COPY (n>=? AND n<=?)",
        ),
        ("DELETE FROM cars USING owners AS o WHERE cars.year > o.n", "SEARCH o USING SORTED COPY (n<?)"),
    ],
)
def test_ranges_are_searched_in_a_sorted_copy(statement: str, step: str) -> None:
    explained = plan(f"EXPLAIN {statement}", ("cars", "owners"), indexes=INDEXES).rows({})
    assert {"step": step} in explained


@pytest.mark.parametrize("condition", ["u.x > t.x", "u.x <= t.x", "u.x BETWEEN t.x AND t.y"])
def test_a_sorted_copy_compares_times_in_several_formats(condition: str) -> None:
    texts = [
        *random_queries.TIMES,
        "2026-01-01T09:00:00-05:00",
        "2026-01-01T12:00:00Z",
        "2026-01-01 x",
        "n/a",
    ]
    tables = {
        "t": {f"{x} {y}": {"x": x, "y": y} for x in texts for y in texts},
        "u": {x: {"x": x} for x in texts},
    }
    node = Indexed(tables, dict.fromkeys(tables, ()))
    join = "SELECT VALUE [t.x, t.y, u.x] FROM t JOIN u ON …"
    searched, scanned = (
        sorted(plan(join.replace("…", each), tables).rows(node.tables))
        for each in (condition, f"COALESCE({condition}, FALSE)")
    )
    assert searched == scanned


def test_a_sorted_copy_finds_what_meets_the_condition() -> None:
    """Also for other types, whose comparison fails in statements that write."""
    days = [3, 1, 2.5, 2, None, "2", True, 4]
    tables = {
        "t": {"a": {"low": 2, "high": 4}, "b": {"low": "1", "high": "3"}, "c": {"low": 2}},
        "u": {f"{number}": {"day": day} for number, day in enumerate(days)},
    }
    node = Indexed(tables, dict.fromkeys(tables, ()))
    join = "SELECT VALUE [low, day] FROM t JOIN u ON day >= low AND day < high"
    found = plan(join, tables, permissive=True).rows(node.tables)
    assert sorted(found, key=order_key) == [[2, 2], [2, 2.5], [2, 3], ["1", "2"]]
    with pytest.raises(QueryError, match="does not take values of these types"):
        list(plan("DELETE FROM t USING u WHERE u.day > t.low", tables).changed(node.tables))


@pytest.mark.parametrize(
    ("statement", "missing"),
    [
        ("SELECT * FROM owners WHERE name = 'a' AND age > 3", "owners (name, age)"),
        ('UPDATE owners SET x = 1 WHERE address."post code" = 1', 'owners (address."post code")'),
        ("SELECT * FROM owners ORDER BY name LIMIT 3", "owners (name)"),
        ("SELECT * FROM cars WHERE n = 3 OR color = 'red'", "cars (color)"),
        ("SELECT * FROM cars WHERE n = 3 OR color <> 'red'", None),
        ("SELECT o.name FROM cars AS c, owners AS o WHERE c.n = 3 AND o.id = c.owner.id", "owners (id)"),
        # A hash table serves all rows of another table better.
        ("SELECT o.name FROM cars AS c, owners AS o WHERE o.id = c.owner.id", None),
        ("SELECT COUNT(*) AS n FROM owners", None),
    ],
)
def test_explain_names_the_index_that_is_missing(statement: str, missing: str | None) -> None:
    explained = plan(f"EXPLAIN {statement}", ("cars", "owners"), indexes=INDEXES).rows({})
    found = [each["missing_index"] for each in explained if "missing_index" in each]
    assert found == ([] if missing is None else [f"CREATE INDEX ON {missing}"])
