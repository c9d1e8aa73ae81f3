"""xlsx and Parquet."""

import gzip
import sys
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from unittest.mock import patch

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import xlsxwriter

from stele.load import InputError, LoadOptions, Records, UsageError
from stele.load.xlsx_file import Sheet
from stele.rules.declaration import field_text
from tests.load.files import AMOUNTS, amounts, first_line, loaded, refusal, saved

NOON = datetime.fromisoformat("2026-07-01T12:00:00")


def parquet(tmp_path, **columns):
    pq.write_table(pa.table(columns), tmp_path / "file", row_group_size=1)
    return tmp_path / "file"


def workbook(tmp_path, *sheets):
    """A cell is a value, or a method of the sheet with its value, format and further arguments."""
    with xlsxwriter.Workbook(tmp_path / "file", {"default_date_format": "yyyy-mm-dd hh:mm"}) as book:
        for rows in sheets:
            sheet = book.add_worksheet()
            for row, cells in enumerate(rows, start=1):
                for column, cell in enumerate(cells, start=1):
                    value, shown, *rest = cell if isinstance(cell, tuple) else (cell, None)
                    sheet.write(row, column, value, shown and book.add_format({"num_format": shown}), *rest)
    return tmp_path / "file"


def proposed(path, **flags):
    return Records(path, LoadOptions(**flags), warn=lambda _: None).propose()


def test_empty_rows_above_a_stray_cell_are_not_converted(tmp_path):
    path = workbook(tmp_path, [["a", "b"], [1, 2], *[[]] * 500, [None, 3]])
    with patch.object(Sheet, "_text", autospec=True, side_effect=Sheet._text) as text:
        assert loaded(path)[0] == [{"a": 1, "b": 2}, {"b": 3}]
    assert text.call_count < 50


def test_parquet_keeps_its_types(tmp_path):
    path = parquet(
        tmp_path,
        code=pa.array(["12", ""]).dictionary_encode(),
        amount=pa.array([Decimal("9.50"), Decimal("1E-8")], pa.decimal128(18, 8)),
        rate=pa.array([0.1, None], pa.float32()),
        day=[date(2026, 3, 29), None],
        at=pa.array([1_000_000_001, -1_000], pa.timestamp("ns", "Europe/Berlin")),
        ok=[True, None],
        legs=[[{"n": Decimal("1.10"), "at": NOON.replace(tzinfo=UTC)}, None], []],
        tags=pa.array([[(1, 2.5)], None], pa.map_(pa.int8(), pa.float64())),
        took=[timedelta(minutes=2), None],
    )
    first = {"code": "12", "amount": 9.5, "rate": 0.1, "day": "2026-03-29", "ok": True, "took": "PT120S"}
    first |= {"at": "1970-01-01T00:00:01.000000001Z", "tags": {"1": 2.5}}
    first |= {"legs": [{"n": 1.1, "at": "2026-07-01T12:00:00.000000Z"}, None]}
    second = {"code": "", "amount": 1e-8, "at": "1969-12-31T23:59:59.999999Z", "legs": []}
    assert loaded(path, keep_total=True) == ([first, second], "")  # The second row lacks its date.
    assert loaded(saved(tmp_path, gzip.compress(path.read_bytes()), "x.json"))[0] == [first, second]
    assert loaded(path, proposed(path))[0][0]["legs"][0]["n"] == "1.10"


def test_long_decimals_of_parquet_need_a_declaration(tmp_path):
    path = parquet(tmp_path, n=pa.array([Decimal(1), Decimal("99999999999999.99")], pa.decimal128(20, 2)))
    with pytest.raises(InputError, match=r"row 2: .*'n'.*--declare"):
        first_line(path)
    declaration = proposed(path)
    assert field_text(declaration.fields[0]) == "n DECIMAL(20, 2) NOT NULL"
    assert loaded(path, declaration)[0] == [{"n": "1.00"}, {"n": "99999999999999.99"}]


def test_nan_is_refused_or_empty(tmp_path):
    path = parquet(tmp_path, x=[1.5, float("nan")], nested=[[], [float("nan")]])
    with pytest.raises(InputError, match=r"'x'.*NaN"):
        first_line(path)
    assert loaded(path, null="NaN")[0] == [{"x": 1.5, "nested": []}, {"nested": [None]}]


@pytest.mark.parametrize("kind", ["parquet", "xlsx"])
def test_a_time_gets_only_the_zone_that_is_named(tmp_path, kind):
    times = [NOON.replace(hour=0), NOON]
    path = parquet(tmp_path, at=times) if kind == "parquet" else workbook(tmp_path, [["at"], *zip(times)])
    assert loaded(path)[0][1] == {"at": "2026-07-01T12:00:00.000000"}
    zoned = [{"at": "2026-06-30T22:00:00.000000Z"}, {"at": "2026-07-01T10:00:00.000000Z"}]
    assert loaded(path, timezone="Europe/Berlin") == (zoned, "")
    declaration = proposed(path, timezone="Europe/Berlin")
    assert loaded(path, declaration, timezone="Europe/Berlin")[0] == zoned
    with pytest.raises(InputError, match=r"row \d: .*--timezone"):
        first_line(path, declaration)


@pytest.mark.parametrize("form", ["000-00-0000", r"000\-00\-0000", "00000-0000"])
def test_a_format_with_groups_keeps_leading_zeros(tmp_path, form):
    path = workbook(tmp_path, [["t", "ssn"], ["a", (12345678, form)]])
    assert loaded(path)[0] == [{"t": "a", "ssn": "012345678"}]


def test_a_sheet_keeps_its_types(tmp_path):
    path = workbook(
        tmp_path,
        [],
        [
            ["id", "code", "zip", "amount", "day", "hour", "ok"],
            [1, "12", (1067, "00000"), 9.5, date(2026, 3, 29), (time(9), "hh:mm"), True],
            [2, "13", (10115, "00000"), ("=0.1+0.2", None, 0.7000000000000001)],
        ],
    )
    first = {"id": 1, "code": "12", "zip": "01067", "amount": 9.5, "day": "2026-03-29", "hour": "09:00:00"}
    second = {"id": 2, "code": "13", "zip": "10115", "amount": 0.7}
    assert loaded(path, key="id") == ([first | {"ok": True}, second], "")
    assert loaded(path, proposed(path))[0][1] == second | {"amount": "0.7"}


def test_one_of_several_sheets_must_be_named(tmp_path):
    path = workbook(tmp_path, [["a"], [1]], [["b"], [2]])
    with pytest.raises(InputError, match="'Sheet1', 'Sheet2'"):
        first_line(path)
    with pytest.raises(UsageError, match="'Sheet1', 'Sheet2'"):
        first_line(path, sheet="other")
    assert loaded(path, sheet="Sheet2")[0] == [{"b": 2}]


def test_errors_and_formulas_without_results_refuse_a_sheet(tmp_path):
    path = workbook(tmp_path, [["a", "b"], [1, ("=1/0", None, "#DIV/0!")]])
    with pytest.raises(InputError, match="C3 holds the error #DIV/0!"):
        first_line(path)
    assert loaded(path, null="#DIV/0!")[0] == [{"a": 1}]
    for formula in ("=B3*2", ("=B3*2", None, "")):
        with pytest.raises(InputError, match="C3 was never computed"):
            first_line(workbook(tmp_path, [["a", "b"], [1, formula]]))


def test_a_sheet_that_is_too_large_is_refused(tmp_path):
    with xlsxwriter.Workbook(tmp_path / "file") as book:
        book.add_worksheet().write("XFD1048576", 1)
    with pytest.raises(InputError, match="XFD1048576"):
        first_line(tmp_path / "file")


@pytest.mark.parametrize(("kind", "library"), [("parquet", "pyarrow"), ("xlsx", "python_calamine")])
def test_a_damaged_file_and_a_missing_extra_are_named(tmp_path, monkeypatch, kind, library):
    path = parquet(tmp_path, a=[1]) if kind == "parquet" else workbook(tmp_path, [["a"], [1]])
    with pytest.raises(InputError, match="cannot be read"):
        first_line(saved(tmp_path, path.read_bytes()[:-30]))
    monkeypatch.delitem(sys.modules, f"stele.load.{kind}_file")
    monkeypatch.setitem(sys.modules, library, None)
    with pytest.raises(InputError, match=rf"\[{kind}\]"):
        first_line(path)


def test_a_header_may_begin_like_parquet(tmp_path):
    assert loaded(saved(tmp_path, "PAR1,PAR2\n1,2\n"))[0] == [{"PAR1": 1, "PAR2": 2}]


def test_numbers_as_text_are_in_doubt_in_a_sheet_but_not_in_parquet(tmp_path):
    assert loaded(workbook(tmp_path, [["amount"], ["1,234.5"], ["$7"]]))[0][0] == {"amount": 1234.5}
    assert loaded(workbook(tmp_path, [["amount"], ["9.50"]])) == ([{"amount": 9.5}], "")
    path = workbook(tmp_path, [["x"], ["9.50"]])
    assert "--number x" in refusal(path)
    assert loaded(path, number="x") == ([{"x": 9.5}], "")
    found = loaded(parquet(tmp_path, x=["9.50"], amount=["$7"]))
    assert found == ([{"x": "9.50", "amount": "$7"}], "")


def test_a_number_that_a_sheet_may_have_cut_needs_a_flag(tmp_path):
    path = workbook(tmp_path, [["card"], [4111111111111110]])
    assert "--number card" in refusal(path)
    assert loaded(path, number="card") == ([{"card": 4111111111111110}], "")


def test_a_cell_that_is_merged_over_records_needs_a_flag(tmp_path):
    with xlsxwriter.Workbook(path := tmp_path / "file") as book:
        sheet = book.add_worksheet()
        sheet.merge_range("A1:B2", "Report")
        sheet.write_row("A4", ["amount", "account"])
        sheet.write_column("A5", [5, 7])
        sheet.merge_range("B5:B6", "Rent")
    assert "B5" in refusal(path)
    for merged, second in (("all", "Rent"), ("first", None)):
        assert [each.get("account") for each in loaded(path, merged=merged)[0]] == ["Rent", second]


def test_texts_and_numbers_of_a_column_have_their_own_decimal_marks(tmp_path):
    path = workbook(tmp_path, [["amount"], [7.5], ["1.200"], [-3]])
    assert amounts(path, decimal=",") == ["7.50", "1200.00", "-3.00"]
    with pytest.raises(InputError, match=r"row 4: '1.200'.*--decimal"):
        first_line(path, AMOUNTS)
    assert amounts(workbook(tmp_path, [["amount"], [7.5], ["($2.00)"]])) == ["7.50", "-2.00"]
    assert amounts(workbook(tmp_path, [["amount"], [7.5], ["1,25"], ["1.200"]])) == [
        "7.50",
        "1.25",
        "1200.00",
    ]
    rows = [["n", "amount"], [1.234, "4,50"], ["1.200", 7]]
    assert "--decimal" in refusal(workbook(tmp_path, rows))
    assert [each["n"] for each in loaded(workbook(tmp_path, rows), decimal=",")[0]] == [1.234, 1200]
    assert amounts(workbook(tmp_path, [["amount"], [7.5]]), decimal=",") == ["7.50"]


@pytest.mark.parametrize("flags", [{}, {"skip_lines": 4}])
def test_titles_and_footer_of_a_sheet_leave_its_types_alone(tmp_path, flags):
    titles = [["Statement"], ["Account", 12], []]
    rows = [["at", "code", "n"], [NOON, "12", 1.5], [NOON, "13", 2], ["Total", None, 3.5], ["End of report"]]
    found, _ = loaded(workbook(tmp_path, titles + rows), timezone="UTC", **flags)
    at = "2026-07-01T12:00:00.000000Z"
    assert found == [{"at": at, "code": "12", "n": 1.5}, {"at": at, "code": "13", "n": 2}]


def test_errors_of_binary_arithmetic_are_no_decimals(tmp_path):
    rows, balance, exact = [["change", "amount"]], 0.0, []
    for change in ["1000.10", "-1000", *["0.10"] * 300, "-30.10"]:
        balance += float(change)
        exact.append(Decimal(change) + (exact[-1] if exact else 0))
        rows.append([float(change), ("=B1+C1", "#,##0.00", balance)])
    assert amounts(workbook(tmp_path, rows)) == [str(each) for each in exact]
    assert amounts(workbook(tmp_path, [["amount"], [1000.1], [1000.1 - 1000]])) == ["1000.10", "0.10"]
    with pytest.raises(InputError, match="2 decimals"):
        first_line(workbook(tmp_path, [["amount"], [1000], [("=1/8", "0.00", 0.125)]]), AMOUNTS)
    small = [["n"], [1e6], [("=1/3", None, 1 / 3)], [("=1/10^9", None, 1e-9)]]
    assert [each["n"] for each in loaded(workbook(tmp_path, small))[0]] == [1e6, 0.333333333333333, 1e-9]


def test_a_format_does_not_change_a_value(tmp_path):
    rows = [["amount"], [(1234.5, "#,##0.00 USD")], [(-5, "USD 0.00")], [(-7, "0.00")]]
    assert amounts(workbook(tmp_path, rows)) == ["1234.50", "-5.00", "-7.00"]
    assert loaded(workbook(tmp_path, [["t"], [(0.5, "hh:mm:ss.00")]]))[0] == [{"t": "12:00:00"}]
    with pytest.raises(InputError, match="B3 holds a negative"):
        first_line(workbook(tmp_path, [["t"], [(-1.5 / 24, "h:mm")]]))


def test_extension_types_are_converted_or_refused(tmp_path):
    flags = pa.ExtensionArray.from_storage(pa.bool8(), pa.array([1, 0], pa.int8()))
    assert loaded(parquet(tmp_path, ok=flags)) == ([{"ok": True}, {"ok": False}], "")
    month = pa.field("month", pa.int64(), metadata={"ARROW:extension:name": "example.month"})
    pq.write_table(pa.table([[674]], schema=pa.schema([month])), tmp_path / "file")
    assert "'example.month'" in refusal(tmp_path / "file")
    assert loaded(tmp_path / "file", number="month") == ([{"month": 674}], "")


@pytest.mark.parametrize(
    "other", [(9, "[$¥-411]#,##0"), (9, '0.00 "CHF"'), (9, "0.00 USD"), (9, r"_-\£* 0.00_-"), (9, 44), "$9"]
)
def test_the_formats_of_a_column_have_one_currency(tmp_path, other):
    euros = [["amount"], [(5, "[$€-407] #,##0.00")], [(6, "0.00 [$EUR]")], [(7, "[Red]0.00_$")]]
    assert amounts(workbook(tmp_path, euros)) == ["5.00", "6.00", "7.00"]
    with pytest.raises(InputError, match=r"row 6: .*EUR"):
        first_line(workbook(tmp_path, [*euros, [other]]), AMOUNTS)


def test_a_column_may_name_the_currencies_of_formats(tmp_path):
    rows = [["amount", "currency"], [(5, "€0.00"), "EUR"], [(9, "¥0"), "JPY"]]
    assert amounts(workbook(tmp_path, rows)) == ["5.00", "9.00"]
    with pytest.raises(InputError, match="row 4"):
        first_line(workbook(tmp_path, [row[:1] for row in rows]))
