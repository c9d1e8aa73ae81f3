"""Amounts as banks write them load with their value, or not at all."""

import pytest

from stele.load import InputError
from tests.load.files import AMOUNTS, amounts, first_line, loaded, refusal, saved


def column(tmp_path, *cells, delimiter=",", name="amount"):
    return saved(tmp_path, f"id{delimiter}{name}\n" + "".join(f'a{delimiter}"{cell}"\n' for cell in cells))


@pytest.mark.parametrize(
    ("mark", "value", "cells"),
    [
        (None, "20.00", ["$20.00", "20 $", "USD20", "US$ 20.00", "$20.00 CAD", "+£20", "20.00 CR", "Rs.20"]),
        (
            None,
            "-4.50",
            ["−4.50", "4.50-", "($4.50)", "$(4.50)", "(4.50) EUR", "$-4.50", "– 4.50", "4.50Dr."],
        ),
        (None, "-1076.00", ["CHF -1'076.00", "-1 076", "\u200e-1’076.00 ₪"]),
        (None, "0.50", ["$.50"]),
        (".", "-1076.00", ["-$1,076.00", "1,076.00 USD DR", "(1,076)"]),
        (".", "1234567.80", ["₹12,34,567.80", "INR 12,34,567.80 Cr"]),
        (
            ",",
            "-1076.50",
            ["-1.076,50\xa0€", "€ 1.076,50-", "−1\u202f076,50 zł", "-R$ 1.076,50", "kr. -1.076,5"],
        ),
    ],
)
def test_an_amount_keeps_its_value(tmp_path, mark, value, cells):
    for cell in cells:
        assert amounts(column(tmp_path, cell), decimal=mark) == [value], cell


@pytest.mark.parametrize(
    "cell",
    [
        "--5",
        "-5-",
        "(-5)",
        "(5",
        "5)",
        "-5 DR",
        "20.-",
        "5 MIO",
        "$5k",
        "50¢",
        "5%",
        "€5 USD",
        "1,23",
        "DB2",
        "-",
    ],
)
def test_an_unclear_amount_refuses_the_file(tmp_path, cell):
    with pytest.raises(InputError, match="line 3"):
        first_line(column(tmp_path, "1", cell), AMOUNTS, decimal=".")


@pytest.mark.parametrize("table", [{"declaration": AMOUNTS}, {"held": [{"amount": 1}]}, {"number": "amount"}])
def test_a_column_has_one_currency(tmp_path, table):
    assert len(loaded(column(tmp_path, "€1", "2", "3 EUR"), **table)[0]) == 3
    with pytest.raises(InputError, match=r"line 2503: '\$2'"):
        first_line(column(tmp_path, "€1", *["1"] * 2500, "$2"), **table)


def test_an_amount_without_a_sign_beside_credits_is_refused(tmp_path):
    assert amounts(column(tmp_path, "1 CR", "2 DR", "0.00")) == ["1.00", "-2.00", "0.00"]
    assert amounts(column(tmp_path, "1", "2 DR")) == ["1.00", "-2.00"]
    with pytest.raises(InputError, match=r"line 2: .*CR"):
        first_line(column(tmp_path, "1", "2 CR"), AMOUNTS)


@pytest.mark.parametrize("delimiter", ",;\t|")
@pytest.mark.parametrize("cell", ["-3.000", "(3.000 €)"])
def test_a_point_that_may_separate_thousands_needs_the_option(tmp_path, delimiter, cell):
    path = column(tmp_path, cell, "250", delimiter=delimiter)
    with pytest.raises(InputError, match=r"line 2: .*--decimal"):
        first_line(path, AMOUNTS)
    with pytest.raises(InputError, match=r"line 2: .*--decimal"):
        first_line(path, held=[{"amount": 1}])
    assert "--decimal" in refusal(path)
    assert amounts(path, decimal=",") == ["-3000.00", "250.00"]
    assert amounts(column(tmp_path, cell, "2.5", delimiter=delimiter)) == ["-3.00", "2.50"]


@pytest.mark.parametrize("cell", [" $-   ", "$ -", " -   € ", "CHF –", "£—", "-\xa0zł", " -   ", "R$ - "])
def test_the_dash_of_the_accounting_format_is_zero(tmp_path, cell):
    assert amounts(column(tmp_path, cell, "12")) == ["0.00", "12.00"]
    assert amounts(column(tmp_path, cell, "12"), null="".join(cell.split())) == [None, "12.00"]


@pytest.mark.parametrize(
    ("mark", "cells", "values"),
    [
        (",", ["12,50", "1.234,5", "7"], [12.5, 1234.5, 7]),
        (",", ["4,50- €", "2.750,00 €"], [-4.5, 2750]),
        (",", ["2.750", "250"], [2750, 250]),
        (".", ["1,234.50", "7.25"], [1234.5, 7.25]),
        (",", ["12,50", "n/a"], None),
        (",", ["12,50", "3.10"], None),
        (",", ["12,50", "007"], None),
        (",", ["1,50 €", "$2,50"], None),
    ],
)
def test_the_decimal_mark_applies_to_an_undeclared_table(tmp_path, mark, cells, values):
    path = column(tmp_path, *cells, delimiter=";")
    if values is None:
        assert "--text amount" in refusal(path, decimal=mark)
    found, notices = loaded(path, decimal=mark, text=() if values else "amount")
    assert ([each["amount"] for each in found], notices) == (values or cells, "")
    repeated = "amount=number" if values else "amount=text"
    assert loaded(path, decimal=mark, inferred=repeated)[0] == found


def test_the_decimal_mark_leaves_codes_alone(tmp_path):
    path = column(tmp_path, "1,10", delimiter=";", name="section")
    assert loaded(path, decimal=",")[0][0]["section"] == "1,10"
    for cell in ("10.200.100.101", "+41 791"):
        assert "--text x" in refusal(column(tmp_path, cell, delimiter=";", name="x"), decimal=",")
