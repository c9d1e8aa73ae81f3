"""A file with one reading loads without a flag. A file with two is refused before its first line."""

import io
import json
import random
import sys

import pytest

from stele.load import LoadOptions, Records
from stele.rules.declaration import Declaration, Field
from tests.load.files import AMOUNTS, amounts, first_line, loaded, refusal, saved

DAYS = Declaration((Field("DATE", "day"),))
KEYED = Declaration((Field("STRING", "id", not_null=True),), primary_key=("id",))
INVOICES = "invoice,item\n1001,Tea\n1002,Ink\n1001,Jam\n"


def column(tmp_path, name, cells, delimiter=","):
    rows = "".join(f'a{delimiter}"{cell}"\n' for cell in cells.split("|"))
    return saved(tmp_path, f"t{delimiter}{name}\n{rows}")


@pytest.mark.parametrize(
    ("name", "text", "table", "flags"),
    [
        ("x.csv", INVOICES, None, {"key": "invoice"}),
        ("x.csv", INVOICES, Declaration((Field("INT", "invoice"),)), {"key": "invoice"}),
        ("x.csv", "id,t\na,x\na,y\n", KEYED, {}),
        ("x.csv", "id,t\n007,x\n7,y\n", None, {"key": "id", "integer": "id"}),
        ("x.csv", "a,b\nx,yz\nxy,z\n", None, {"key_template": "{a}{b}"}),
        ("x.json", '{"id":1,"t":"x"}\n{"id":"1","t":"y"}', None, {"key": "id"}),
        ("x.json", '[{"id":{"n":1},"t":1},{"id":{"n":1},"t":true}]', None, {"key": "id.n"}),
        ("x.json", '{"key":"a","data":{"t":1}}\n{"key":"a","table":"t","data":{}}', None, {}),
        ("x.json", '{"key":"a","data":{"amount":1}}\n{"key":"a","data":{"amount":2}}', AMOUNTS, {}),
        ("x.json", '{"data":{"id":"a"}}\n{"data":{"id":"a","t":1}}', KEYED, {}),
    ],
)
def test_a_key_with_two_contents_needs_replace(tmp_path, name, text, table, flags):
    path = saved(tmp_path, text, name)
    assert "--replace" in refusal(path, table, **flags)
    found, notices = loaded(path, table, replace=True, **flags)
    assert (len(found) > 1, notices) == (True, "")


@pytest.mark.parametrize(
    "text",
    [
        'total_price,cells\n"1,310.75","1,2"\n20.00,"2,10"\n',
        "price;cells\n9.50;1,2\n3.00;2,10\n",
        "price;cells\n9.50;1,20\n3.00;2,10\n",
        "t;cells\na;12,15\nb;7,120\n",
        't,cells\na,"-3,4"\nb,"2,10"\n',
    ],
)
def test_cells_that_may_be_lists_do_not_become_numbers(tmp_path, text):
    path = saved(tmp_path, text)
    assert "--text cells" in refusal(path)
    assert all("," in each["cells"] for each in loaded(path, text="cells")[0])


def test_a_last_name_without_its_other_cells_is_not_dropped_as_a_remark(tmp_path):
    path = saved(tmp_path, "name,amount,note\nAl,5,x\nBo,6,y\nCarl Meier\n")
    assert "--drop-total" in refusal(path)
    assert len(loaded(path, drop_total=True)[0]) == 2


@pytest.mark.parametrize("table", [None, Declaration((Field("INT", "n"),))])
def test_a_number_that_a_spreadsheet_has_shortened_is_not_stored(tmp_path, table):
    path = saved(tmp_path, "t,n\na,4.11111E+15\nb,5.50001E+12\n")
    assert "all digits" in refusal(path, table)
    assert loaded(path, number="n")[0][1]["n"] == 5_500_010_000_000


def test_numbered_keys_need_a_readable_table_or_replace(tmp_path):
    path = saved(tmp_path, INVOICES)
    assert "--replace" in refusal(path, held=None, key_template="april-{#}")
    assert len(loaded(path, held=None, key_template="april-{#}", replace=True)[0]) == 3


@pytest.mark.parametrize(
    ("days", "flags"),
    [
        (("02.03.2026", "14.03.2026"), {}),
        (("3/2/2026", "3/14/2026"), {}),
        (("2026-03-02", "14 Mar 2026"), {}),
        (("02/03/2026", "2026-03-14"), {"date_format": "%d/%m/%Y"}),
    ],
)
def test_declared_dates_in_json_are_read_as_in_a_table(tmp_path, days, flags):
    path = saved(tmp_path, json.dumps([{"id": n, "day": each} for n, each in enumerate(days)]), "x.json")
    if flags:
        assert "--date-format" in refusal(path, DAYS, key="id")
    assert [each["day"] for each in loaded(path, DAYS, key="id", **flags)[0]] == ["2026-03-02", "2026-03-14"]


def test_a_key_with_the_record_number_keeps_both_contents(tmp_path):
    lines = Records(saved(tmp_path, INVOICES), LoadOptions(key_template="{invoice}-{#}"))
    assert [each.key for each in lines] == ["1001-1", "1002-2", "1001-3"]


@pytest.mark.parametrize(
    "text",
    [
        '{"key":"a","data":{"n":100.0,"m":9.50}}\n{"data": {"m":9.5, "n":100}, "key":"a"}',
        '{"key":"a","data":{"n":1}}\n{"key":"a","table":"u","data":{}}',
        '{"key":"a","data":{"n":1}}\n{"key":"a","op":"delete"}\n{"key":"a","data":{}}',
    ],
)
def test_a_repeated_key_that_loses_nothing_needs_no_flag(tmp_path, text):
    assert first_line(saved(tmp_path, text, "x.json"))


@pytest.mark.parametrize("repeated", [None, 0, 55, 103])
def test_keys_are_compared_beyond_those_in_memory(tmp_path, monkeypatch, repeated):
    monkeypatch.setattr("stele.load.key_hashes.HASHES_HELD_MAX", 25)
    keys = random.Random(1).sample(range(10**6), 104)
    last = "" if repeated is None else f"{keys[repeated]},y\n"
    path = saved(tmp_path, "id,t\n" + "".join(f"{key},x\n" for key in keys) + last)
    if last:
        assert f"records {repeated + 1} and 105" in refusal(path, key="id")
    else:
        assert len(loaded(path, key="id")[0]) == 104


@pytest.mark.parametrize(
    ("last", "table", "named"),
    [
        ("k0,y,5", None, "--replace"),
        ("z,x,n/a", None, "--null"),
        ("z,x,1.250", None, "--decimal"),
        ("z,Total,7", None, "--keep-total"),
        ("z,x,0.001", AMOUNTS, "line 10502"),
    ],
)
def test_a_doubt_on_the_last_line_of_a_pipe_refuses_all_of_it(monkeypatch, last, table, named):
    text = "id,t,amount\n" + "".join(f"k{n},x,5\n" for n in range(10_500)) + last
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
    assert named in refusal("-", table, format="csv", key="id")


@pytest.mark.parametrize("text", ['{"id":1}\n{"id":1,"t":2}\n', '[{"id":1},\n{"id"'])
def test_json_from_a_pipe_is_checked_first(monkeypatch, text):
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
    refusal("-", key="id")


@pytest.mark.parametrize("first", ["a,1,10", "a,,10", "a,n/a,10"])
def test_a_first_line_that_may_be_a_record_needs_a_flag(tmp_path, first):
    assert "--no-header" in refusal(saved(tmp_path, f"{first}\nb,5,20\n"))
    assert loaded(saved(tmp_path, "name,n,2026\nb,5,20\n")) == ([{"name": "b", "n": 5, "2026": 20}], "")


@pytest.mark.parametrize("name", ["x.csv", "x.json"])
def test_a_field_that_may_be_misnamed_needs_a_flag(tmp_path, name):
    path = saved(tmp_path, "betrag\n5\n" if name == "x.csv" else json.dumps({"betrag": 5}), name)
    assert "--absent amount" in refusal(path, AMOUNTS, key_template="{#}")
    assert loaded(path, AMOUNTS, key_template="{#}", absent="amount") == ([{"betrag": 5}], "")


def test_a_misnamed_column_is_renamed_and_an_empty_one_is_no_doubt(tmp_path):
    assert amounts(saved(tmp_path, "betrag\n5\n"), columns="amount") == ["5.00"]
    both = Declaration((*DAYS.fields, *AMOUNTS.fields))
    assert loaded(saved(tmp_path, "amount,\n5,\n"), both) == ([{"amount": "5.00"}], "")


@pytest.mark.parametrize("delimiter", ",;\t")
@pytest.mark.parametrize(
    ("cells", "values"),
    [
        ("1,310.75|4.50", [1310.75, 4.5]),
        ("12,50|1310,75", [12.5, 1310.75]),
        ("1.250|12,50", [1250, 12.5]),
        ("1,250|12.50", [1250, 12.5]),
        ("1.250.000|980", [1_250_000, 980]),
        ("1 310,75 €|(4,50 €)", [1310.75, -4.5]),
        ("４．５０", [4.5]),
    ],
)
def test_amounts_with_one_reading_need_no_flag(tmp_path, cells, values, delimiter):
    path = column(tmp_path, "amount", cells, delimiter)
    assert list(map(float, amounts(path))) == values
    for held in ((), [{"amount": 1}]):
        assert loaded(path, held=held) == ([{"t": "a", "amount": each} for each in values], "")


@pytest.mark.parametrize(
    "cells", ["1.250|980", "1.251|980", "1.250|2.500", "1,250", "1.250|1,250", "1.5|2,5"]
)
@pytest.mark.parametrize(
    "table", [{}, {"declaration": AMOUNTS}, {"held": [{"amount": 1}]}, {"number": "amount"}]
)
def test_amounts_with_two_readings_or_none_need_the_mark(tmp_path, cells, table):
    assert "--decimal" in refusal(column(tmp_path, "amount", cells), **table)


@pytest.mark.parametrize(
    ("text", "field", "value"),
    [
        ("x,price\n1.234,9.50\n", None, 1.234),
        ("x;price\n1.234;9,50\n", None, 1234),
        ('x,price\n"1,234","1,000.50"\n', None, 1234),
        ("x,price\n1.250,9.50\n980,1\n", None, None),
        ("x,version\n1.234,3.9\n", None, None),
        ("x,host\n1.234,10.200.100.101\n", Field("DECIMAL", "x", precision=9, scale=2), None),
        ("x\n1.234\n", Field("FLOAT", "x"), 1.234),
        ("x\n1.250\n980\n", Field("FLOAT", "x"), None),
        ("x\n1.250\n980\n", Field("INT", "x"), 1250),
        ("x\n1.000\n", Field("INT", "x"), None),
    ],
)
def test_the_field_or_the_other_columns_may_decide_the_mark(tmp_path, text, field, value):
    path, table = saved(tmp_path, text), field and Declaration((field,))
    flags = {"text": "host"} if "host" in text else {}
    if value is None:
        assert "--decimal" in refusal(path, table, **flags)
    else:
        assert loaded(path, table)[0][0]["x"] == value


@pytest.mark.parametrize(
    "cells",
    [
        "2026/03/02|2026/03/14",
        "2 Mar 2026|14 Mar 2026",
        "March 2, 2026|March 14, 2026",
        "02.03.2026|14.03.2026",
        "3/2/2026|3/14/2026",
        "2026-03-02|14/03/2026",
    ],
)
def test_dates_with_one_reading_need_no_flag(tmp_path, cells):
    found, notices = loaded(column(tmp_path, "day", cells), DAYS)
    assert ([each["day"] for each in found], notices) == (["2026-03-02", "2026-03-14"], "")


def test_the_last_date_may_decide_the_order(tmp_path):
    path = column(tmp_path, "day", "3/2/2026|" * 2_500 + "3/14/2026")
    assert first_line(path, DAYS).data["day"] == "2026-03-02"
    assert first_line(column(tmp_path, "day", "1/1/2026"), DAYS).data["day"] == "2026-01-01"


def test_a_local_time_gets_the_zone_that_is_named(tmp_path):
    path, table = column(tmp_path, "at", "14.03.2026 09:30"), Declaration((Field("TIMESTAMP", "at"),))
    assert "--timezone" in refusal(path, table)
    assert first_line(path, table, timezone="UTC").data["at"] == "2026-03-14T09:30:00.000000Z"


@pytest.mark.parametrize(
    "cells", ["02.03.2026|04.03.2026", "14/3/2026|3/14/2026", "14.03.26", "3/2/2026|soon"]
)
def test_dates_with_two_readings_or_none_need_the_format(tmp_path, cells):
    assert "--date-format" in refusal(column(tmp_path, "day", cells), DAYS)


def test_the_format_decides_the_order(tmp_path):
    path = column(tmp_path, "day", "02.03.2026")
    assert "--date-format '%d.%m.%Y'" in refusal(path, DAYS)
    assert first_line(path, DAYS, date_format="%d.%m.%Y").data["day"] == "2026-03-02"


TYPED = Declaration((Field("INT", "n"), Field("FLOAT", "f"), Field("BOOL", "b")))


def test_declared_numbers_and_booleans_in_json_texts_are_read_as_in_a_table(tmp_path):
    as_json = saved(tmp_path, '{"id":"a","n":"3","f":"-1.5","b":"false","t":"3"}', "x.json")
    as_csv = saved(tmp_path, "id,n,f,b,t\na,3,-1.5,false,3\n")
    expected = [{"id": "a", "n": 3, "f": -1.5, "b": False, "t": "3"}]
    assert loaded(as_json, TYPED, key="id")[0] == loaded(as_csv, TYPED, key="id", text="t")[0] == expected


@pytest.mark.parametrize(
    "values",
    [*[{"n": each} for each in ("1.000", "1,000", "3.5", "", "4.11111E+15")], {"f": "1.250"}, {"b": "2"}],
)
def test_a_json_text_without_exactly_one_reading_is_refused(tmp_path, values):
    path = saved(tmp_path, json.dumps({"id": "a", "n": 1, "f": 1, "b": True} | values), "x.json")
    assert "line 1" in refusal(path, TYPED, key="id")


def test_a_line_that_is_sent_unchanged_needs_the_declared_types(tmp_path):
    path = saved(tmp_path, '{"key":"a","data":{"n":"3","f":1,"b":true}}', "x.json")
    assert "is a text" in refusal(path, TYPED)
