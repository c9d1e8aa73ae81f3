"""A total is left out, a record is loaded, and a row that may be either refuses the file."""

import io
import random
import re
import sys
from decimal import Decimal

import pytest

from stele.load import InputError, UsageError
from stele.rules.declaration import Declaration, Field
from tests.load.files import AMOUNTS, amounts, first_line, loaded, saved
from tests.load.test_typed_files import NOON, parquet, workbook

DATED = Declaration((Field("DATE", "day"), *AMOUNTS.fields))
DAYS = "day,text,amount/2026-01-01,Tea,5.10/2026-01-02,Ink,6.25/"
RENT = "account,amount/Rent,5.10/Rent,6.25/"


def lines_in(message):
    return [int(line) for line in re.findall(r"(?:line|row) (\d+) \(", message)]


def outcome(path, declaration=None, **flags):
    """The documents, the lines that are left out, and the lines in doubt. With any of those, no documents."""
    try:
        found, notices = loaded(path, declaration, **flags)
    except InputError as error:
        doubted, _, left_out = str(error).partition("--drop-total")
        if not left_out:
            raise
        return None, lines_in(left_out), lines_in(doubted)
    return found, lines_in(notices), []


def piped(monkeypatch, text):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
    return "-"


@pytest.fixture(params=["file", "pipe", "sheet"])
def load(request, tmp_path, monkeypatch):
    """Loads lines that are separated by slashes."""

    def load(lines, declaration=None, **flags):
        text = lines.replace("/", "\n") + "\n"
        if request.param == "pipe":
            return outcome(piped(monkeypatch, text), declaration, format="csv", **flags)
        if request.param == "file":
            return outcome(saved(tmp_path, text), declaration, **flags)
        rows = [
            [float(cell) if re.fullmatch("-?[0-9.]+", cell) else cell for cell in line.split(",")]
            for line in lines.split("/")
        ]
        found, *named = outcome(workbook(tmp_path, rows), declaration, **flags)
        return found, *([row - 1 for row in each] for each in named)  # The table begins in row 2.

    return load


@pytest.mark.system
@pytest.mark.parametrize(
    ("lines", "totals"),
    [
        (RENT + "Rent Total,11.35/Food,1.00", [4]),
        (RENT + "Total Rent,11.35/Food,1.00/Total Food,1.00/Grand Total,12.35", [4, 6, 7]),
        (RENT + "Rent Ergebnis,11.35/Food,1/Food,2/Zwischensumme,3/Gesamtergebnis,14.35", [4, 7, 8]),
        (RENT + "Total EUR (2 items),11.35", [4]),
        (RENT + "Rent 小計,11.35/総計,11.35", [4, 5]),
        (RENT + ",11.35/Food,1.00", [4]),
        (RENT + "Sub-total,11.35/VAT,2.00/TOTAL:,13.35", [4, 6]),
        (DAYS + "Account Total,,11.35", [4]),
        ("day,text,amount/2026-01-01,Tea,10/2026-01-02,Ink,20/Account Total,,30", [4]),
        (DAYS + ",Total January,11.35", [4]),
        (DAYS + ",,11.35", [4]),
        ("note,text,amount/x,a,100/,b,200/,,300/,c,7", [4]),
        ("item,amount,share/A,100,33.3/B,100,33.3/C,100,33.3/Grand Total,300,100.0", [5]),
        ("item,amount,share/A,100,33%/B,200,66%/Grand Total,300,100%", [4]),
        ("item,net,vat/A,10.10,1.92/B,20.30,3.86/Grand Total,30.40,5.77", [4]),
        ("item,amount/a,10/b,20/,30", [4]),
        ("region,town,amount/N,a,10/N,b,20/N,,30/S,c,7", [4]),
        ("item,amount/Food,1/Food Total,1/Rent,2/Rent,3/Rent Total,5/Total,6", [3, 6, 7]),
        ("text,qty,price/a,1,5.10/b,2,6.25/Grand Total,3,", [4]),
        ("text,amount,rate/a,5.10,0.5/b,6.25,0.7/Grand Total,11.35,0.6", [4]),
        ("text,amount,balance/a,10,110/b,20,130/Grand Total,30,130", [4]),
        ("text,debit,credit/a,10,/b,,7/c,20,/Grand Total,30,7", [5]),
        (
            "a,b,n/N,x,1/N,x,2/N,x Total,3/N,y,4/N,y Total,4/N Total,,7/S,z,5/S Total,,5/Total,,12",
            [4, 6, 7, 9, 10],
        ),
    ],
)
def test_totals_are_left_out(load, lines, totals):
    records = "/".join(line for number, line in enumerate(lines.split("/"), 1) if number not in totals)
    flags = {"text": "share"} if "%" in lines else {}
    assert load(lines, **flags) == (load(records, keep_total=True, **flags)[0], totals, [])
    assert len(load(lines, keep_total=True, all_text=True)[0]) == lines.count("/")


@pytest.mark.parametrize(
    ("lines", "doubted"),
    [
        ("payee,amount/Shell,40/Esso,20/Total,60", [4]),
        ("payee,memo,amount/Shell,x,40/Esso,y,20/Total,,60", [4]),
        (RENT + "Account Total,11.35", [4]),
        ("text,qty,amount/a,1,3.00/b,2,4.00/Total,3,9.15", [4]),
        ("text,fee,amount/a,5.10,300/b,6.25,20/Balance,11.35,915", [4]),
        ("item,amount/a,50/b,-50/Total,0", [4]),
        ("amount,text/10,a/20,b/30,Total", [4]),
        ("year,text,n/2026,a,10/2026,b,20/2026,Total,30", [4]),
        ("item,unit,note,amount/a,EUR,x,10/b,EUR,y,20/Total,EUR,--,30", [4]),
        ("id,amount/k1,100/k2,200/k3,300", []),
        (DAYS + "2026-01-31,Saldo,11.35", [4]),
        ("text,note,amount/a,x,1/b,y,1/Balance,,2", [4]),
        ("payee,memo,amount/Shell,fuel,20/Aral,fuel,30/Total Wash,,50/Esso,fuel,9", [4]),
        ("item,note,qty,price/Pen,blue,1,2.50/Ink,red,1,4.10/Colgate Total,,2,3.99/Pad,A4,5,1", [4]),
        ("day,item,memo,amount/2026-03-01,Tea,x,2/2026-03-01,Tea,y,3/2026-03-01,Tea,,5", [4]),
        ("id,kind,amount/1,a,300/2,b,20/3,Total,320", [4]),
        ("day,text,amount/2026-03-01,Deposit,500/2026-05-01,Final balance,500/2026-05-09,Mop,80", [3]),
        ("text,amount/Shell,50/Total,50/Aral,7", [3]),
        (DAYS + "2026-01-02,Total,11.35", [4]),
        (RENT + "Payment of balance,11.35", [4]),
        (DAYS + ",Bank,11.35", [4]),
        ("day,account,amount/2026-01-01,400,5.10/2026-01-01,410,6.25/,120,11.35", [4]),
        ("day,text,amount/2026-01-01,Rent,1250/2026-02-01,Rent,1250/,Rent,2500", [4]),
        ("text,amount,booked/a,10,20260101/b,20,20260102/Total,30,20260103", [4]),
        ("tag,text,amount/1.03,a,10/5.03,b,20/9.03,Total,30", [4]),
        ("claim,loss,amount/17,Partial,2000/23,Partial,3000/31,Total,5000", [4]),
        ("text,amount/Crest,10/Elmex,20/Colgate Total,30", [4]),
        ("text,amount/Rent,100/Rent,200/Rent,300", [4]),
        ("text,amount/Total Wash,9/Tea,5/Total Wash,12", []),
        (DAYS + "Total costs,,99", [4]),
        ("id,kind,amount/1,Deposit,300.00/2,Fee,20.00/3,Balance,915.00", [4]),
        ("nr,kind,betrag/1,Deposit,300/2,Fee,20/3,Balance,915", [4]),
        ("id,kind,amount/1,a,1/2,b,1/3,Balance,2", [4]),
        ("id,kind,amount/1,a,10/2,b,20/3,New Balance,30", [4]),
        (DAYS + "2026-01-03,Total Energies,11.35", [4]),
        (DAYS + "2026-01-03,Total Energies,40/2026-01-04,Balance transfer,7/2026-01-05,Pen,1", []),
        (RENT + "Kokku,11.35/Food,1.00", [4]),
        (RENT + "Rent Total,11.30/Food,1.00", [4]),
        ("text,amount/Brought forward,9/a,1", [2]),
        ("text,amount/,11.35/a,5.10/b,6.25", [2]),
        ("text,amount/a,1/b,1/c,2", []),
        ("text,amount/a,1/b,1/c,2/d,7", []),
        ("text,amount/a,100/b,200/c,300/Kokku,600", [4, 5]),
        ("text,amount/Rent,100/Rent,200/Rent kokku,300/Food,7", [4]),
        ("text,amount/a,3.10/,4/b,5", [3]),
        ("text,amount/a,50/b,-50/c,12.35/d,12.35", []),
        ("id,text/1,a/2,b/3,Balance", []),
        (
            "item,amount/Sales,100.50/Services,20.25/Total revenue,120.76/"
            "Rent,30.10/Wages,40.20/Total expenses,70.30/Tax,1.10",
            [4, 7],
        ),
        (
            DAYS + ",Net,11.30/2026-01-03,Pen,2.20/2026-01-04,Pad,3.30/,Net,5.50/2026-01-04,Pad,3.30",
            [4, 7],
        ),
        ("item,amount/Rent,1000/Rent,2000/Alles,3000", [4]),
        ("item,amount/Rent,1000/Rent,2000/Alles,3000/Food,7", [4]),
        ("item,amount/Rent,10/Rent,20/Rent kokku,30/Food,7", []),
        ("item,amount/a,10/b,20/c,5/Alles,35", []),
        (RENT + "Kokku,11.36/Food,1.10/Food,2.15/Kokku,3.25/Tax,9", [4, 7]),
        (DAYS + "2026-01-04 as of 2026-01-03,Pad,9/2026-01-05,Pen,2.20", []),
        (DAYS + "Net,,9/2026-01-03,Pen,2.20", [4]),
        ("text,amount/Brought forward,9.15/a,9.15/b,1", [2]),
        (RENT + "Total costs,99/Food,1.00", []),
        (DAYS + "2026-01-02,Total costs,99/2026-01-03,a,1.10/2026-01-03,b,2.15/2026-01-03,c,3.25", [7]),
        (DAYS + "2026-01-02,Total Energies,40/2026-01-03,Kokku,51.35/2026-01-04,Pen,1", [5]),
        ("text,fee,amount/Shell,0.50,30/Total,0.50,45/Aral,0.50,7", [3]),
        ("id,text,price/17,Bell,3.10/42,Balance bike,80/5,Pump,9", []),
        ("text,price/a,10.00/b,10.01/c,10.02", []),
        ("text,rate/a,0.01/b,0.03/c,0.05/d,0.02", []),
    ],
)
def test_records_are_loaded_and_rows_in_doubt_need_a_flag(load, lines, doubted):
    found, left_out, named = load(lines)
    assert (left_out, named) == ([], doubted)
    if doubted:
        found, left_out, _ = load(lines, drop_total=True)
    assert (len(found), left_out) == (lines.count("/") - len(doubted), doubted)


@pytest.mark.parametrize("first", ["Rent Total,11.36", "Rent Total,99", ",11.36"])
def test_a_wrong_subtotal_does_not_hide_the_next(load, first):
    _, left_out, doubted = load(RENT + first + "/Food,1.10/Food,2.15/,3.25/Tax,9")
    assert (left_out, doubted) == ([7], [4])


def test_last_rows_with_only_a_name_may_be_records(load):
    lines = "name,phone,city/Ada Lee,123,Bern/Ben Ng,456,Rom//Cleo Smith,,/Source: HR,,"
    assert load(lines) == (None, [6], [5])
    assert len(load(lines, keep_total=True, skip_last_lines=1)[0]) == 3


def test_a_word_in_place_of_a_date_is_a_value_of_its_own(load):
    assert load(DAYS + "pending,,11.35") == (None, [], [4])


def test_a_large_mean_price_is_no_id(load):
    assert load("item,amount,price/A,100,1500/B,250,2500/Grand Total,350,2000")[1] == [4]


def test_a_column_that_several_records_lack_is_no_key(load):
    _, left_out, doubted = load(DAYS + ",Pen,70/2026-01-03,Pad,3/" * 8 + "2026-01-04,Ink,1")
    assert (left_out, doubted) == ([], [4])


@pytest.mark.parametrize(
    "last", ["Balance,915", "/Colgate Total,3", "Total Energies,40", "Final balance,500"]
)
def test_a_record_after_a_subtotal_is_no_remark(load, last):
    assert load(RENT + "Rent Total,11.35/" + last)[1] == [4]


@pytest.mark.parametrize("gap", ["", "/"])
def test_a_dated_record_after_a_total_is_no_remark(load, gap):
    assert load(DAYS + f"Total,,11.35/{gap}2026-01-09,Final balance,500")[1] == [4]


@pytest.mark.parametrize(
    "key",
    [
        {"key": "claim"},
        {"key_template": "c-{claim}"},
        {"declaration": Declaration((Field("INT", "claim", not_null=True),), primary_key=("claim",))},
    ],
)
def test_a_key_is_never_a_sum(load, key):
    assert load("loss,claim,amount/Partial,10,2000/Partial,20,3000/Total,30,5000", **key) == (None, [], [4])


def test_a_subtotal_does_not_break_the_type_of_a_column(load):
    found, left_out, _ = load(DAYS + "January Total,,11.35/2026-02-01,Pen,1.00", DATED)
    assert ([each["amount"] for each in found], left_out) == (["5.10", "6.25", "1.00"], [4])


def test_a_subtotal_does_not_change_the_types_of_a_sheet(tmp_path):
    rows = [["at", "n"], [NOON, 1], [NOON, 2], ["Subtotal", 3], [NOON, 4]]
    found, _ = loaded(workbook(tmp_path, rows), timezone="UTC")
    assert found == [{"at": "2026-07-01T12:00:00.000000Z", "n": n} for n in (1, 2, 4)]


def test_a_row_of_parquet_is_left_out_only_on_request(tmp_path):
    path = parquet(tmp_path, text=["a", "b", "Grand Total", "c"], n=[1, 2, 3, 9])
    assert outcome(path) == (None, [], [3])
    assert [each["n"] for each in loaded(path, drop_total=True)[0]] == [1, 2, 9]
    with pytest.raises(UsageError):
        first_line(parquet(tmp_path, n=[1]), skip_last_lines=1)


@pytest.mark.system
@pytest.mark.parametrize("is_pipe", [False, True])
def test_the_totals_of_a_long_report_are_left_out(tmp_path, monkeypatch, is_pipe):
    draw, lines, records = random.Random(1), ["account,amount"], []
    while len(records) < 12_000:
        group = [Decimal(draw.randrange(1, 10**9)) / 100 for _ in range(draw.choice([1, 2, 7, 600]))]
        lines += [*(f"Rent,{each}" for each in group), f"Rent Total,{sum(group)}"]
        records += group
    text = "\n".join([*lines, f"Total,{sum(records)}", "End of report"])
    path = piped(monkeypatch, text) if is_pipe else saved(tmp_path, text)
    assert list(map(Decimal, amounts(path, format="csv"))) == records


@pytest.mark.parametrize("end", ["", "//,,"])
def test_last_lines_are_skipped(load, end):
    found, left_out, doubted = load(DAYS + "Carried,over,99//x,y,z" + end, DATED, skip_last_lines=3)
    assert ([each["amount"] for each in found], left_out, doubted) == (["5.10", "6.25"], [], [])


def test_skipped_lines_need_not_be_csv(tmp_path):
    assert amounts(saved(tmp_path, 'id;amount\na;1\n"Ada" Ltd, Bern\n'), skip_last_lines=1) == ["1.00"]
    with pytest.raises(InputError, match="empty"):
        first_line(saved(tmp_path, "id,amount\na,1\n"), skip_last_lines=2)
    with pytest.raises(UsageError):
        first_line(saved(tmp_path, "id,amount\na,1\n"), skip_last_lines=-1)
