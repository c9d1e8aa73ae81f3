"""A load follows its table's declaration, or the types that the table holds."""

import pytest

from stele.load import InputError, LoadOptions, Records, UsageError
from stele.rules.declaration import Check, Condition, Declaration, Field, field_text
from tests.load.files import first_line, loaded, saved

AMOUNT = Field("DECIMAL", "amount", True, 38, 2)
POSITIVE = Condition(">", (Condition("field", path=("amount",)), Condition("number", value="0")))
BOOKS = Declaration(
    (
        Field("STRING", "id"),
        AMOUNT,
        Field("TIMESTAMP", "at"),
        Field("BOOL", "paid"),
        Field("ARRAY", "legs", items=Field("DECIMAL", precision=38, scale=2)),
    ),
    (Check("positive", POSITIVE),),
    closed=True,
)


def test_cells_get_the_declared_types(tmp_path):
    path = saved(
        tmp_path,
        "id,amount,at,paid,legs\n1,9.5,2026-03-29 11:00:00+02,t,[99999999999999.99]\n"
        "2,123456789012345678901234567890.1,2026-07-01 12:00,FALSE,\n",
    )
    assert loaded(path, BOOKS, timezone="Europe/Berlin") == (
        [
            {
                "id": "1",
                "amount": "9.50",
                "at": "2026-03-29T09:00:00.000000Z",
                "paid": True,
                "legs": ["99999999999999.99"],
            },
            {
                "id": "2",
                "amount": "123456789012345678901234567890.10",
                "at": "2026-07-01T10:00:00.000000Z",
                "paid": False,
            },
        ],
        "",
    )
    assert loaded(saved(tmp_path, "id;amount\na;1.234,5\n"), BOOKS, decimal=",")[0][0]["amount"] == "1234.50"
    with pytest.raises(UsageError, match="declared STRING"):
        first_line(path, BOOKS, number="id")


@pytest.mark.system
@pytest.mark.parametrize(
    ("row", "message"),
    [
        ("b,0.005,,", "'amount' breaks the rule type.*2 decimals"),
        ("b,lots,,", "'amount' breaks the rule type"),
        ("b,,,", "rule not-null.*amount"),
        ("b,-1,,", "rule positive.*amount"),
        ("b,1,,x", "rule closed.*note"),
        ("b,1,2026-10-25 02:30,", "'at'.*repeated"),
        ("b,1,2026-10-25T02:30:00.0000001Z,", "'at'.*microsecond"),
        (",1,,", "key"),
        ("b,1", "has 2 cells"),
    ],
)
def test_a_violation_refuses_the_file_and_names_its_line(tmp_path, row, message):
    path = saved(tmp_path, 'id,amount,at,note\n"a\nz",1,,\n' + "a,1,,\n" * 2500 + row + "\n")
    with pytest.raises(InputError, match=f"line 2504: .*{message}"):
        first_line(path, BOOKS, key="id", timezone="Europe/Berlin", keep_total=True)


def test_no_zone_and_no_decimal_mark_is_guessed(tmp_path):
    with pytest.raises(InputError, match="--timezone"):
        first_line(saved(tmp_path, "amount,at\n1,2026-03-29T09:00:00\n"), BOOKS)
    with pytest.raises(InputError, match="--decimal"):
        first_line(saved(tmp_path, "id;amount\na;1.230\n"), BOOKS)


def test_json_is_converted_from_its_digits_and_checked(tmp_path):
    good = '{"id":"a",\n"amount":99999999999999.99}'
    path = saved(tmp_path, f"[{good}]", "x.json")
    assert loaded(path, BOOKS, key="id")[0] == [{"id": "a", "amount": "99999999999999.99"}]
    for bad in ('{"id":"b","amount":0}', '{"id":"b","amount":1,"amount":2}', '{"id":7,"amount":1}', "7"):
        with pytest.raises(InputError, match="line 3"):
            first_line(saved(tmp_path, f"[{good},\n{bad}]", "x.json"), BOOKS, key="id")
    lines = '{"data":{"amount":1}}\n{"table":"u","data":{}}\n{"op":"delete","key":"a"}\n{"data":{}}\n'
    with pytest.raises(InputError, match=r"line 4.*not-null"):
        first_line(saved(tmp_path, lines, "x.json"), BOOKS)


def test_columns_get_the_types_that_the_table_holds(tmp_path):
    held = [{"ZIP": "01067", "n": 300.5, "ok": True, "tags": []}, {"n": None}]
    path = saved(tmp_path, "zip,n,ok,tags\n10115,3.10,TRUE,[1.50]\n80331,3.1,false,{}\n")
    assert loaded(path, held=held) == (
        [
            {"zip": "10115", "n": 3.1, "ok": True, "tags": [1.5]},
            {"zip": "80331", "n": 3.1, "ok": False, "tags": {}},
        ],
        "",
    )


@pytest.mark.parametrize("cell", ["01067", "SW1", "99999999999999.99"])
def test_a_column_of_another_type_than_the_tables_refuses_the_file(tmp_path, cell):
    path = saved(tmp_path, f"zip\n10115\n{cell}\n")
    with pytest.raises(InputError, match=r"line 3: .*'zip'.*holds numbers"):
        first_line(path, held=[{"zip": 80331}])
    assert loaded(path, held=[{"zip": 80331}], text="zip")[0][1] == {"zip": cell}


def test_json_keeps_its_types_and_an_unread_table_gives_none(tmp_path):
    path = saved(tmp_path, '{"id":"a","n":"5"}', "x.json")
    assert loaded(path, held=[{"n": 1}], key="id") == ([{"id": "a", "n": "5"}], "")
    assert loaded(saved(tmp_path, "n\n1\n"), held=None) == ([{"n": 1}], "")


@pytest.mark.parametrize(
    ("name", "content", "fields"),
    [
        (
            "x.csv",
            "id,zip,v,amount,day,at,ok,x,none\n"
            "1,10115,3.9,9.50,2026-03-29,2026-03-29 09:00:00Z,true,1e-300,\n"
            "2,80331,3.10,99999999999999.99,,2026-03-29T09:00:00+02:00,false,0.5,\n",
            "id INT NOT NULL, zip STRING NOT NULL, v STRING NOT NULL, amount DECIMAL(38, 2) NOT NULL, "
            "day DATE, at TIMESTAMP NOT NULL, ok BOOL NOT NULL, x FLOAT NOT NULL",
        ),
        (
            "x.json",
            '{"id":"a","legs":[{"to":"x","n":"9.50"},{"n":"1.00"}],"any":1,"A":1,"a":2,'
            '"wei":100000000000000000000}\n'
            '{"id":"b","legs":[],"any":"x","at":"2026-03-29T09:00:00"}',
            "id STRING NOT NULL, legs ARRAY<OBJECT<to STRING, n DECIMAL(38, 2) NOT NULL> NOT NULL> NOT NULL, "
            "wei DECIMAL(38, 0), at STRING",
        ),
    ],
)
def test_a_file_loads_into_the_declaration_that_it_proposes(tmp_path, name, content, fields):
    path = saved(tmp_path, content, name)
    declaration = Records(path, LoadOptions(key="id"), warn=lambda _: None).propose()
    assert ", ".join(map(field_text, declaration.fields)) == fields
    assert len(loaded(path, declaration, key="id")[0]) == 2


def test_local_dates_and_amounts_are_declared_and_loaded(tmp_path):
    path = saved(tmp_path, "nr;day;amount;note\n001;03.01.2025;1.234,50;1.2.3\n002;13.02.2025;-19,99;x\n")
    flags = {"decimal": ",", "date_format": "%d.%m.%Y"}
    declaration = Records(path, LoadOptions(**flags), warn=lambda _: None).propose()
    assert [each.type for each in declaration.fields] == ["STRING", "DATE", "DECIMAL", "STRING"]
    first, _ = loaded(path, declaration, **flags)[0]
    assert first == {"nr": "001", "day": "2025-01-03", "amount": "1234.50", "note": "1.2.3"}
    with pytest.raises(InputError, match="--date-format"):
        first_line(path, declaration, decimal=",", date_format="%m.%d.%Y")


@pytest.mark.parametrize("form", ["dd.mm.yyyy", "%d.%m", "%d %d", "%Q", ""])
def test_a_date_format_must_give_a_whole_date(form):
    with pytest.raises(UsageError):
        LoadOptions(date_format=form)
