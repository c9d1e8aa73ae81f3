"""Columns get a type only when no value changes by it."""

import json
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stele.format.canonical import canonicalize
from stele.load import InputError
from stele.load.cells import is_integer
from stele.load.columns import Column, documents
from stele.load.inference import ROWS_AT_ONCE, profiles_of
from tests.load.files import first_line, loaded, refusal, saved

NULLS = frozenset({"", "NA"})


def file_of(tmp_path, cells, name="x"):
    return saved(tmp_path, f"n,{name}\n" + "".join(f'1,"{cell}"\n' for cell in cells))


def column(tmp_path, cells, name="x", **flags):
    found, notices = loaded(file_of(tmp_path, cells, name), **flags)
    return [each[name] for each in found], notices


@pytest.mark.parametrize(
    "cells",
    [
        "1 -20 0 9007199254740991",
        "9.50 100.00 25.10",
        "9.50 100",
        "9.5 100.00 25.10",
        "12.50 -0.1",
        "100.0 9.5 25.15",
        "0.5 1e-05 12.25",
        "+12.5 -3.25 +100",
        ".75 1",
        "-0.0 1.5",
        "1.5e+300",
    ],
)
def test_amounts_become_numbers(tmp_path, cells):
    assert column(tmp_path, cells.split()) == ([float(cell) for cell in cells.split()], "")


@pytest.mark.parametrize(
    "cells",
    ["007 1", "0x10", "1_000", "١", "TRUE", "2026-11-23", "23.11.2026", "nan", "a b 1", "R1 R2", "007 12a 8"],
)
def test_codes_stay_text(tmp_path, cells):
    assert column(tmp_path, cells.split()) == (cells.split(), "")


@pytest.mark.parametrize(
    "cells",
    [
        "3.9 3.10 3.1",
        "3.9 3.10",
        "+4930123",
        "1e3 2E5",
        "9007199254740992",
        "007.50",
        "1,5",
        "101,102 103",
        "(1) (2)",
        "R1.2 R1.3",
        "(5.00) 5.00- 12%",
        "2.5 3.5 n/a",
    ],
)
def test_what_may_be_numbers_or_codes_needs_a_flag(tmp_path, cells):
    assert "--number x or --text x" in refusal(file_of(tmp_path, cells.split()))
    assert column(tmp_path, cells.split(), text="x") == (cells.split(), "")
    assert column(tmp_path, cells.split(), "version") == (cells.split(), "")


def test_the_name_decides_where_the_cells_cannot(tmp_path):
    assert column(tmp_path, ["9.5", "25.10"], "unitPrice")[0] == [9.5, 25.1]
    assert column(tmp_path, ["22.04", "22.10"], "os_version")[0] == ["22.04", "22.10"]
    found, _ = loaded(saved(tmp_path, "k\n1.10\n1.20\n"), key="k")
    assert found == [{"k": "1.10"}, {"k": "1.20"}]


@pytest.mark.parametrize("cell", ["99999999999999.99", "1.123456789012345678", "1.5e400", "1" * 20])
def test_an_amount_that_no_float_holds_refuses_the_file(tmp_path, cell):
    path = saved(tmp_path, f"amount\n9.50\n{cell}\n")
    with pytest.raises(InputError, match=r"'amount'.*--declare"):
        first_line(path)
    assert loaded(path, text="amount")[0][1] == {"amount": cell}


def test_a_type_holds_for_the_whole_file():
    rows = [["1"]] * (3 * ROWS_AT_ONCE)
    for changed, verdict in (
        ([*rows, ["x"]], "text"),
        ([*rows, ["1.5"]], "number"),
        ([["1.5"], *rows], "number"),
    ):
        assert profiles_of(changed, ["x"], NULLS)[0].verdict == verdict


@given(st.text(alphabet="0123456789.+-eE ", max_size=24) | st.floats().map(str) | st.integers().map(str))
def test_a_cell_that_counts_as_a_number_keeps_its_value(cell):
    if is_integer(cell):
        assert canonicalize(int(cell)) == cell.encode()
    if profiles_of([[cell]], ["x"], NULLS)[0].verdict == "number":
        stored = canonicalize(Column("x", "number").value_of(cell))
        assert json.loads(stored, parse_float=Decimal) == Decimal(cell)


def read(rows, columns, empty="absent"):
    refused = {}
    made = documents(rows, columns, lambda n, why, _: refused.setdefault(n, why), nulls=NULLS, empty=empty)
    return list(made), refused


def test_empty_cells_are_absent_or_null() -> None:
    rows, columns = [["1", "NA"], ["", "b"]], [Column("a", "integer"), Column("b", "text")]
    assert read(rows, columns) == ([{"a": 1}, {"b": "b"}], {})
    assert read(rows, columns, "null") == ([{"a": 1, "b": None}, {"a": None, "b": "b"}], {})


def test_a_cell_of_another_kind_refuses_its_record_alone() -> None:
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
def test_a_named_type_takes_a_cell_by_its_value_or_refuses_it(cell, kind, value) -> None:
    if value is None:
        with pytest.raises(ValueError, match="is "):
            Column("x", kind, "named").value_of(cell)
    else:
        assert Column("x", kind, "named").value_of(cell) == value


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
def test_the_user_says_what_the_decimal_mark_is(cell, mark, value) -> None:
    if value is None:
        with pytest.raises(ValueError, match=r"decimal|number such as"):
            Column("x", "number", "named", mark).value_of(cell)
    else:
        assert Column("x", "number", "named", mark).value_of(cell) == value
