"""CSV columns get a type only when no value changes by it."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stele.format.canonical import canonicalize
from stele.load.columns import (
    ROWS_AT_ONCE,
    Column,
    ColumnType,
    DecimalMark,
    Inferred,
    documents,
    infer,
    is_integer,
    is_number,
    value_of,
)

NULLS = frozenset({"", "NA"})


@pytest.mark.parametrize(
    ("cells", "kind"),
    [
        (["1", "-20", "0"], "integer"),
        (["1", "", "NA"], "integer"),
        (["9007199254740991"], "integer"),
        (["9007199254740992"], "text"),
        (["007", "1"], "text"),
        (["+1"], "text"),
        (["-0"], "text"),
        (["1e3", "2e5"], "text"),
        (["0x10"], "text"),
        (["1_000"], "text"),
        ([" 1"], "text"),
        (["١"], "text"),
        (["1", "2.5"], "number"),
        (["12.5", "-0.1", "0.00001"], "number"),
        (["12.50", "-0.1"], "decimal"),
        (["3.1", "3.2", "3.10"], "decimal"),
        (["2.0", "7"], "decimal"),
        (["1.5e-7"], "text"),
        (["1e5"], "text"),
        (["TRUE"], "text"),
        (["+4930123"], "text"),
        (["2026-11-23"], "text"),
        (["1,5"], "text"),
        (["3.10", "x"], "text"),
        (["99999999999999.99"], "text"),
        (["-0.0"], "text"),
        (["0.1234567890123456789"], "text"),
        (["1.5e400"], "text"),
        (["nan"], "text"),
        (["inf"], "text"),
        (["1", "a"], "text"),
        (["2.5", "a"], "text"),
        (["", "NA"], "text"),
        ([], "text"),
    ],
)
def test_types_of_columns(cells: list[str], kind: Inferred) -> None:
    assert infer([[cell] for cell in cells], ["x"], NULLS) == [kind]


def test_a_type_holds_for_the_whole_file() -> None:
    rows = [["1"]] * (3 * ROWS_AT_ONCE)
    assert infer([*rows, ["x"]], ["x"], NULLS) == ["text"]
    assert infer([*rows, ["1.5"]], ["x"], NULLS) == ["number"]
    assert infer([["1.5"], *rows], ["x"], NULLS) == ["number"]


@given(st.text(alphabet="0123456789.+-eE ", max_size=24) | st.floats().map(str) | st.integers().map(str))
def test_a_cell_that_counts_as_a_number_comes_back_as_it_was_written(cell: str) -> None:
    if is_integer(cell):
        assert canonicalize(int(cell)) == cell.encode()
    if is_number(cell):
        assert canonicalize(float(cell)) == cell.encode()


def read(
    rows: list[list[str]], columns: list[Column], empty: Any = "absent"
) -> tuple[list[dict[str, Any]], dict[int, str]]:
    refused: dict[int, str] = {}
    made = list(documents(rows, columns, refused.__setitem__, nulls=NULLS, empty=empty))
    return made, refused


def test_empty_cells_are_absent_or_null() -> None:
    rows, columns = [["1", "NA"], ["", "b"]], [Column("a", "integer"), Column("b", "text")]
    assert read(rows, columns) == ([{"a": 1}, {"b": "b"}], {})
    assert read(rows, columns, "null") == ([{"a": 1, "b": None}, {"a": None, "b": "b"}], {})


def test_a_cell_of_another_kind_refuses_its_record_alone() -> None:
    """Found only where the input cannot be read twice."""
    rows = [["1"]] * (ROWS_AT_ONCE + 5) + [["oops"], ["2"]]
    made, refused = read(rows, [Column("count", "integer")])
    assert list(refused) == [ROWS_AT_ONCE + 6]
    assert "'oops'" in refused[ROWS_AT_ONCE + 6]
    assert "--text count" in refused[ROWS_AT_ONCE + 6]
    assert made[-1] == {"count": 2}


@pytest.mark.parametrize(
    ("cell", "kind", "value"),
    [
        ("3.10", "number", 3.1),
        ("007", "integer", 7),
        (" 1e3 ", "number", 1000),
        ("1e3", "integer", 1000),
        ("TRUE", "boolean", True),
        ("1.5", "integer", None),
        ("1,5", "number", None),
        ("1_000", "number", None),
        ("nan", "number", None),
        ("1e400", "number", None),
        ("99999999999999.99", "number", None),
        ("yes", "boolean", None),
    ],
)
def test_a_named_type_takes_a_cell_by_its_value_or_refuses_it(
    cell: str, kind: ColumnType, value: Any
) -> None:
    if value is None:
        with pytest.raises(ValueError, match="is "):
            value_of(cell, kind)
    else:
        assert value_of(cell, kind) == value


@pytest.mark.parametrize(
    ("cell", "mark", "value"),
    [
        ("1.234,5", ",", 1234.5),
        ("-1'234'567", ",", -1234567),
        ("1\u202f234,50", ",", 1234.5),
        ("3,25", ",", 3.25),
        ("1.234", ",", 1234),
        ("1.5", ",", None),
        ("1,5,6", ",", None),
        ("1,234.5", ".", 1234.5),
        ("1.234", ".", 1.234),
        ("1,5", ".", None),
        ("1.234", "unknown", None),
        ("1.25", "unknown", 1.25),
    ],
)
def test_the_user_says_what_the_decimal_mark_is(cell: str, mark: DecimalMark, value: float | None) -> None:
    if value is None:
        with pytest.raises(ValueError, match=r"decimal|number such as"):
            value_of(cell, "number", mark)
    else:
        assert value_of(cell, "number", mark) == value
