"""Answers as other programs read them."""

from __future__ import annotations

import csv
import io
import sys
from datetime import date, datetime
from decimal import Decimal

import pytest

from stele.cli.terminal.output import Printer

DECEPTIVE = "a\x1b[31m\u202e\n"


@pytest.mark.parametrize("text", ["a\rb", "a\r\n", "\n", 'a,"b"', "\r", "=1+1"])
def test_raw_csv_holds_texts_as_they_are(text: str, capsys: pytest.CaptureFixture[str]) -> None:
    Printer("raw-csv").rows([{"a": text, "b": 1}, {"a": "x", "b": text}], ())
    rows = list(csv.reader(io.StringIO(capsys.readouterr().out, newline="")))
    assert rows == [["a", "b"], [text, "1"], ["x", text]]


@pytest.mark.parametrize("on_terminal", [True, False])
def test_names_of_fields_are_shown_harmlessly(
    on_terminal: bool, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: on_terminal)
    monkeypatch.setenv("TERM", "dumb")
    Printer("table").rows([{DECEPTIVE: 1}], ())
    Printer("table").item({DECEPTIVE: {DECEPTIVE: 1}})
    shown = capsys.readouterr().out
    assert shown.count(r"a\u001b[31m\u202e\u000a") >= 2
    assert not {"\x1b", "\u202e"} & set(shown)


@pytest.mark.parametrize("text", ["=1+1", "@SUM(A1)", "+A1", "-2+3", "\t=1", "\r@A1", " =1", '=A("a,b")'])
def test_csv_marks_formulas_as_text(text, capsys):
    Printer("csv").item({text: text})
    assert list(csv.reader(io.StringIO(capsys.readouterr().out, newline=""))) == [["'" + text]] * 2


@pytest.mark.parametrize(("format", "text"), [("csv", "-7.50"), ("raw-csv", "+41 44 123"), ("table", "@a")])
def test_unchanged_cells_are_not_reported(format, text, capsys):
    Printer(format).item({"a": text})
    assert capsys.readouterr().err == ""


def test_marked_cells_are_reported_once_even_if_the_rows_fail(capsys):
    def rows():
        yield from [{"@a": "+41 44 123", "b": "-"}, {"@a": "'x", "b": -1}]
        raise TimeoutError

    with pytest.raises(TimeoutError):
        Printer("csv").rows(rows(), ["@a", "b"])
    (report,) = capsys.readouterr().err.splitlines()
    assert {"3", "raw-csv"} <= set(report.split())


def test_csv_keeps_numbers_and_tells_the_empty_text_from_null(capsys):
    Printer("csv").rows(
        [dict(zip("abcdefg", [-5, "-7.50", Decimal("-1.0"), "", None, "a=b", True], strict=True))], ()
    )
    assert capsys.readouterr().out == 'a,b,c,d,e,f,g\n-5,-7.50,-1.0,"",,a=b,true\n'


@pytest.mark.parametrize(
    ("value", "text", "json"),
    [
        (Decimal("1E-8"), "0.00000001", "{}"),
        (Decimal("1.2E+3"), "1200", "{}"),
        (Decimal("123456789012345678901234567890123456.70"), "123456789012345678901234567890123456.70", "{}"),
        (date(2026, 3, 29), "2026-03-29", '"{}"'),
        (datetime.fromisoformat("2026-03-29T11:00+02:00"), "2026-03-29T09:00:00.000000Z", '"{}"'),
    ],
)
def test_exact_values_have_all_digits_in_every_format(value, text, json, capsys):
    json = json.format(text)
    for format in ("table", "csv", "json"):
        Printer(format).rows([{"a": value, "b": [value]}], ())
    _, table, _, cells, _, member, _ = capsys.readouterr().out.splitlines()
    assert table.split() == next(csv.reader([cells])) == [text, f"[{json}]"]
    assert member == f'{{"a":{json},"b":[{json}]}}'
