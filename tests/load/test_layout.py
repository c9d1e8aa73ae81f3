"""Title lines, headers, shifted rows and footers, in files and in pipes."""

import io
import sys

import pytest

from stele.load import InputError, LoadOptions, Records, UsageError
from stele.rules.declaration import Declaration, Field
from tests.load.files import AMOUNTS, amounts, first_line, loaded, refusal, saved

TABLE = "day;payee;amount\n2026-03-01;Bakery;-4,50\n2026-03-02;Salary;2750,00\n"
BOTH = ["-4.50", "2750.00"]


@pytest.fixture(params=["file", "pipe"])
def given(request, tmp_path, monkeypatch):
    """Makes the path of an input, which can be read once."""

    def path(text):
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
        return "-" if request.param == "pipe" else saved(tmp_path, text)

    return path


@pytest.mark.parametrize("delimiter", ";\t|")
@pytest.mark.parametrize(
    "titles",
    [
        "Statement\n",
        "Statement, March 2026\n\n",
        "Account;0000 1111\nPeriod;March 2026\n\n",
        "Account;0000 1111;\n;;\n",
        "Owner;Ada;private\n\n",
        "Amount;all;any\n\n",
        "Account;Currency;Balance\n1111;EUR;5,00\n\n",
        'sep=;\n"Ada" Ltd\n',
    ],
)
def test_title_lines_are_left_out(given, titles, delimiter):
    text, flags = (titles + TABLE).replace(";", delimiter), {"format": "csv", "decimal": ","}
    assert amounts(given(text), **flags) == BOTH
    found, notices = loaded(given(text), all_text=True, **flags)
    assert ([each["payee"] for each in found], "left out" in notices) == (["Bakery", "Salary"], True)
    found, notices = loaded(given(text), AMOUNTS, skip_lines=titles.count("\n"), **flags)
    assert (len(found), notices) == (2, "")


@pytest.mark.parametrize(
    "text", ["a,b\nx,n/a\ny,5\n", "a,2025\nx,n/a\ny,5\n", "a,b\n\nx,no fee\n\ny,5\n", "a,b\nx,amount\ny,z\n"]
)
def test_a_record_of_words_is_no_header(tmp_path, text):
    path, flags = saved(tmp_path, text), {"all_text": True, "absent": "amount"}
    if "2025" in text:
        assert "line 1 " in refusal(path, AMOUNTS, **flags)
    else:
        assert [each["a"] for each in loaded(path, AMOUNTS, **flags)[0]] == ["x", "y"]


def test_a_header_in_doubt_needs_the_option(tmp_path):
    path = saved(tmp_path, "Owner,Ada\na,b,c\nx,y,z\n")
    with pytest.raises(InputError, match=r"line 2: .*--skip-lines"):
        first_line(path, AMOUNTS, absent="amount")
    assert loaded(path, skip_lines=1) == ([{"a": "x", "b": "y", "c": "z"}], "")
    with pytest.raises(UsageError):
        LoadOptions(skip_lines=-1)


def test_records_above_a_header_are_no_titles(tmp_path):
    with pytest.raises(InputError, match="--skip-lines 3"):
        first_line(saved(tmp_path, "due;payee;pending\n2026-03-05;Kiosk;1,00\n\n" + TABLE), AMOUNTS)


def test_errors_count_the_title_lines(tmp_path):
    with pytest.raises(InputError, match="line 6"):
        first_line(saved(tmp_path, f"Statement\n\n{TABLE}2026-03-03;x;y\n"), AMOUNTS, decimal=",")


@pytest.mark.parametrize("end", ["", ","])
def test_a_shifted_row_is_refused(tmp_path, end):
    rows = f"a,Rent,1,200.00,{end}\nb,Car,2,000.00,{end}\n"
    tea = f"c,Tea,4.50,{end}\n"
    with pytest.raises(InputError, match="line 2: the record has"):
        first_line(saved(tmp_path, "id,payee,amount,note\n" + rows + tea), AMOUNTS)
    assert amounts(saved(tmp_path, "id,payee,amount,note\n" + tea * 2)) == ["4.50"] * 2


@pytest.mark.parametrize(
    "footer",
    [
        ";Total;2.745,50 €\n",
        ";Summe;2745,50\nEnd of statement;;\n",
        ";Closing balance;2745,50\n",
        "\nTotal debits;;4,50\nTotal credits;;2750,00\n",
        "Closing balance;9,99\n",
        "End of statement\n",
        "Printed on 1 April; at 10:00; by us; for Ada\n",
        "\nRecords;2\nPrinted on 1 April\n\n",
    ],
)
def test_a_footer_is_left_out(given, footer):
    found, notices = loaded(given(TABLE + footer), AMOUNTS, format="csv", decimal=",")
    assert ([each["amount"] for each in found], "left out" in notices) == (BOTH, True)


@pytest.mark.parametrize("delimiter", ",;\t")
@pytest.mark.parametrize(
    "ends", [(1, 1, 0, 0), (1, 0, 0, 0), (0, 1, 0, 1), (0, 0, 2, 1), (2, 0, 1, 3), (1, 2, 2, 1), (0, 1, 1, 0)]
)
def test_empty_cells_without_a_name_may_be_surplus_or_lacking(given, delimiter, ends):
    lines = ["id,text,amount", "1,Tea,300.00", "2,Ink,5", "3,Pen,6.25"]
    text = "".join(f"{line}{',' * end}\n" for line, end in zip(lines, ends, strict=True))
    assert amounts(given(text.replace(",", delimiter)), format="csv") == ["300.00", "5.00", "6.25"]


@pytest.mark.parametrize(
    "text",
    [
        "id,text,amount,\na,Tea,1.00,\nb,2.00,\n",
        "id,text,amount,\na,Tea,1.00,\nb,Ink\nc,Pen,1.00\n",
        "id,amount,fee\na,4.50,0.10\nb,1,200.00,\n",
        "name,city,note\nAnn,Bern,\nSmith,John,Bern,\n",
        "name,city,note\nAnn,Bern,x\nSmith, John,Bern,\n",
    ],
)
def test_a_delimiter_at_the_end_does_not_hide_a_shift(tmp_path, text):
    with pytest.raises(InputError, match="line 3: the record has"):
        first_line(saved(tmp_path, text), AMOUNTS, absent="amount")


def test_a_delimiter_at_the_end_may_follow_an_optional_cell(tmp_path):
    path = saved(tmp_path, "a,6.25,\nb,5.10,gift,\n")
    assert amounts(path, no_header=True, columns="id,amount,note") == ["6.25", "5.10"]


def test_a_refusal_shows_an_empty_text(tmp_path):
    with pytest.raises(InputError, match="'1', '', '3'"):
        first_line(saved(tmp_path, 'a,amount\n1,"",3\n'), AMOUNTS)


def test_an_opening_balance_needs_a_flag(tmp_path):
    path = saved(tmp_path, "day,text,amount\n2026-03-01,Opening balance,9\n2026-03-02,a,1\n")
    assert "line 2" in refusal(path)
    assert (amounts(path, keep_total=True), amounts(path, drop_total=True)) == (["9.00", "1.00"], ["1.00"])


def test_a_short_last_record_is_no_total_for_the_name_of_its_payee(tmp_path):
    rows = "day,text,amount,note\n2026-03-01,a,1,x\n2026-03-02,b,2,y\n2026-03-03,Total Tankstelle,55\n"
    with pytest.raises(InputError, match="line 4"):
        amounts(saved(tmp_path, rows))


def test_a_last_record_that_has_one_cell_is_loaded(tmp_path):
    assert len(loaded(saved(tmp_path, "name,n\nAnn Lee,1\nBob Smith,\n"))[0]) == 2


@pytest.mark.parametrize("key", ["id", "ID"])
def test_headers_match_declared_fields_in_any_case(tmp_path, key):
    declaration = Declaration((Field("STRING", "id"), Field("INT", "größe")))
    path = saved(tmp_path, "ID,Größe\n7,8\n")
    assert loaded(path, declaration, key=key, text=key) == ([{"id": "7", "größe": 8}], "")
    assert first_line(path, declaration, key=key).key == "7"


def test_two_columns_for_one_field(tmp_path):
    with pytest.raises(InputError, match="'Amount', 'AMOUNT'"):
        first_line(saved(tmp_path, "Amount,AMOUNT\n1,2\n"), AMOUNTS)
    found, _ = loaded(saved(tmp_path, "Amount,amount\n1,2\n"), AMOUNTS)
    assert found == [{"Amount_": 1, "amount": "2.00"}]


def test_an_empty_column_is_named_in_a_proposal(tmp_path):
    notices = []
    Records(saved(tmp_path, "debit,credit\n1,\n"), warn=notices.append).propose()
    assert "'credit'" in notices[0]
