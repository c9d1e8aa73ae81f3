"""In PostgreSQL's dialect, an aggregate that depends on the order of its rows gets that of a scan."""

# ruff: noqa: S608

import pytest

from stele.query.postgres.statement import plan
from stele.query.syntax.declarations import parse_declaration
from stele.query.syntax.schema import Index
from tests.query.indexed import Indexed

DECLARED = parse_declaration(["g INT", "x FLOAT", "s STRING"])
ROWS = {"a": (3, 0.1, "c"), "b": (2, 0.2, "a"), "c": (1, 0.3, "b"), "d": (9, 1e17, "z")}
DOCUMENTS = {key: dict(zip("gxs", row, strict=True)) for key, row in ROWS.items()}
RANGE = "g BETWEEN 1 AND 3"
SUM = str(0.1 + 0.2 + 0.3)


@pytest.mark.parametrize("indexes", [{}, {"m": [Index("by_g", ("g",))]}])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"SELECT sum(x), avg(x) FROM m WHERE {RANGE}", [SUM, str((0.1 + 0.2 + 0.3) / 3)]),
        (f"SELECT string_agg(s, ''), array_agg(g) FROM m WHERE {RANGE} GROUP BY g > 0", ["cab", "{3,2,1}"]),
        (f"SELECT string_agg(s, '' ORDER BY g > 1) FROM m WHERE {RANGE}", ["bca"]),
        (f"SELECT string_agg(s, '') FILTER (WHERE g <> 2) FROM m WHERE {RANGE}", ["cb"]),
        (f"SELECT sum(x) FROM generate_series(1, 1) q, m WHERE {RANGE}", [SUM]),
        (f"SELECT string_agg(s || n, '') FROM unnest(ARRAY[2, 1]) n JOIN m ON {RANGE}", ["c2a2b2c1a1b1"]),
        (f"SELECT ARRAY(SELECT g FROM m WHERE {RANGE})", ["{3,2,1}"]),
        (f"SELECT sum(x) OVER () FROM m WHERE {RANGE} ORDER BY g LIMIT 1", [SUM]),
        (f"WITH q AS (SELECT x FROM m WHERE {RANGE}) SELECT sum(x) FROM q", [SUM]),
        (f"SELECT array_agg(g) FROM (SELECT g FROM m WHERE {RANGE} GROUP BY g) q", ["{3,2,1}"]),
        (f"SELECT array_agg(g) FROM (SELECT g FROM m WHERE {RANGE} ORDER BY g) q", ["{1,2,3}"]),
        ("SELECT array_agg(g) FROM (SELECT g FROM m ORDER BY g LIMIT 2) q", ["{1,2}"]),
        (f"SELECT string_agg(a.s, '') FROM m a JOIN m b ON a.g = b.g + 1 WHERE b.{RANGE}", ["ca"]),
        ("SELECT string_agg(s, '') FROM unnest(ARRAY[2, 1, 3]) u JOIN m ON g = u", ["abc"]),
    ],
)
def test_an_index_does_not_change_the_result(text, expected, indexes):
    node = Indexed({"m": DOCUMENTS}, indexes, declaration=DECLARED)
    assert [*plan(text, node.schemas).rows(node.tables)] == [expected]


@pytest.mark.parametrize("indexes", [{}, {"m": [Index("by_g", ("g",))]}])
def test_the_matches_of_one_row_of_a_join_are_in_key_order(indexes):
    text = f"SELECT string_agg(b.s, '') FROM m a JOIN m b ON b.{RANGE} WHERE a.g = 9"
    node = Indexed({"m": DOCUMENTS}, indexes, declaration=DECLARED)
    assert [*plan(text, node.schemas).rows(node.tables)] == [["cab"]]
