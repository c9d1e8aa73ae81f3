"""Files as people, spreadsheets and other programs write them, on their way to a bulk load."""

from __future__ import annotations

import csv
import gzip
import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stele.cli.process.exits import complain
from stele.client.bulk.lines import chunks_of
from stele.load import InputError, LoadOptions, Records, UsageError
from stele.load.keys import key_rule
from tests.load.files import first_line, loaded, refusal, saved


def load(path: Path, encoding: str | None = None, **flags: Any) -> tuple[list[Any], dict[int, str]]:
    """The lines that a load of this file sends, and why records were held back."""
    records = Records(path, LoadOptions(encoding=encoding, **flags), warn=complain)
    text = b"".join(chunk.data for chunk in chunks_of(records))
    return [json.loads(line) for line in text.splitlines()], records.reasons


cells = st.text(st.characters(exclude_categories=["Cs", "Cc"]), max_size=8)


@given(st.lists(st.tuples(cells, st.just("x"), cells), max_size=8))
def test_a_csv_file_of_text_comes_back_as_it_is(
    tmp_path_factory: pytest.TempPathFactory, rows: list[tuple[str, ...]]
) -> None:
    path = tmp_path_factory.mktemp("csv") / "x.csv.gz"
    with gzip.open(path, "wt", encoding="utf-8-sig", newline="") as file:
        csv.writer(file).writerows([["a", "b", "ß"], *rows])
    lines, refused = load(path, all_text=True)
    read = [{name: value for name, value in zip("abß", row, strict=True) if value} for row in rows]
    assert ([line["data"] for line in lines], refused) == (read, {})


def test_a_repeated_load_converts_cells_as_the_first(tmp_path: Path) -> None:
    """The flags that it prints do not make types looser or stricter than those inferred."""
    path = saved(tmp_path, "a=b;v;w\n1;1.234;x\n2;12.5;y\n")
    records = Records(path)
    first = b"".join(chunk.data for chunk in chunks_of(records))
    inferred = records.inferred
    assert inferred == ("a=b=integer", "v=number", "w=text")
    lines, refused = load(path, inferred=inferred)
    assert (lines, refused) == ([json.loads(line) for line in first.splitlines()], {})
    _, refused = load(saved(tmp_path, "a=b;v;w\n007;1.234;x\n2;12.5;y\n"), inferred=inferred)
    assert list(refused) == [1]
    assert "'007' in column 'a=b' is not an integer as JSON writes it" in refused[1]
    with pytest.raises(UsageError, match="price=number"):
        load(path, inferred=("v",))


ORDERS = [
    {"id": 1, "zip": "01234", "ver": "3.10", "n": 1.5, "t": 'ü, "b"'},
    {"id": 2, "zip": "99999", "ver": "3.9"},
]
TABLE = 'id,zip,ver,n,t\n1,01234,3.10,1.5,"ü, ""b"""\n2,99999,3.9,,\n'


@pytest.mark.parametrize(
    "content",
    [
        TABLE,
        TABLE.replace("\n", "\r\n").encode("utf-8-sig"),
        TABLE.encode("utf-16"),
        TABLE.replace("\n", "\r"),
        TABLE.replace("\n", "\n\n").removesuffix("\n\n"),
        TABLE.replace(",", ";").replace("ü;", "ü,"),
        "sep=;\r\n" + TABLE.replace(",", ";").replace("ü;", "ü,"),
        TABLE.replace(",", "\t").replace("ü\t", "ü,"),
        TABLE.replace(",", ", ").replace("ü,  ", "ü, "),
        TABLE.replace("\n", ",,\n") + ",,,,,,\n ,,,,,,\n",
        gzip.compress(TABLE.encode()),
    ],
    ids=[
        "plain",
        "windows",
        "utf-16",
        "cr",
        "blank-lines",
        "semicolons",
        "excel",
        "tabs",
        "spaced",
        "wide",
        "gz",
    ],
)
def test_a_table_is_the_same_however_it_was_saved(tmp_path: Path, content: str | bytes) -> None:
    lines, refused = load(saved(tmp_path, content), key="id")
    assert refused == {}
    assert [line["key"] for line in lines] == ["1", "2"]
    assert [line["data"] for line in lines] == ORDERS


def test_what_the_user_names_counts(tmp_path: Path) -> None:
    path = saved(tmp_path, TABLE.encode("cp1252"))
    lines, _ = load(
        path, "cp1252", text=("id",), integer=("zip",), number=("ver",), key_template="{zip}-{id}/{#}"
    )
    assert lines[0] == {"key": "1234-1/1", "data": ORDERS[0] | {"id": "1", "zip": 1234, "ver": 3.1}}
    headless = saved(tmp_path, "a,a,\n1;2,3,4\n")
    assert load(headless, delimiter=",", columns='x, "y z",t')[0] == [
        {"data": {"x": "1;2", "y z": 3, "t": 4}}
    ]


def test_numbers_in_doubt_need_flags(tmp_path: Path) -> None:
    path = saved(tmp_path, "total;net;rate;n\n1.234;3,25;0.5;1\n987;1.234,5;1.234;n/a\n65;7;2;3\n")
    assert "--null n/a" in refusal(path)
    assert "--decimal" in refusal(path, null="n/a")
    assert "--decimal" in refusal(path, null="n/a", number="total")
    assert "--text rate" in refusal(path, null="n/a", decimal=",")
    (first, second, _), refused = load(path, null="n/a", decimal=",", text="rate")
    assert first["data"] == {"total": 1234, "net": 3.25, "rate": "0.5", "n": 1}
    assert (second["data"], refused) == ({"total": 987, "net": 1234.5, "rate": "1.234"}, {})


def test_an_index_without_a_name_is_kept(tmp_path: Path) -> None:
    """As pandas and R write it."""
    found = loaded(saved(tmp_path, '"","a"\n"r1",1\n"r2",2\n'))
    assert found == ([{"column1": "r1", "a": 1}, {"column1": "r2", "a": 2}], "")


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("", "header"),
        ("a,a\n1,2\n", "two columns are named 'a'.* --columns"),
        ("a,,b\n1,2,3\n", "column 2 has cells and no name.* --columns"),
        ("name\nSmith, John\nDoe, Jane\n", "first line is one cell .*--skip-lines"),
        ("a;b,c\n1;2,3\n", "',' or ';'; say which with --delimiter"),
        ("a\nb\nM\xfcller\n".encode("latin-1"), "byte 0xfc is not UTF-8"),
        (TABLE.encode("utf-16-le"), "holds a NUL character"),
        ('a,b\n1,2\n3,"x\n4,5\n', "record that begins in line 3: a quoted cell is not closed"),
        ('a,b\n1,"x"y\n', "record that begins in line 2"),
        (b"PK\x03\x04", "workbook"),
        (b"\x28\xb5\x2f\xfd\x04", "zstd; decompress it"),
    ],
)
def test_a_file_that_is_in_doubt_is_refused_whole(tmp_path: Path, content: str | bytes, message: str) -> None:
    with pytest.raises(InputError, match=message):
        load(saved(tmp_path, content))


def test_a_record_that_is_wrong_is_held_back_alone(tmp_path: Path) -> None:
    lines, refused = load(saved(tmp_path, "id,n\na,u\n,v\nc\nd,w,x\ne,y\n"), key="id")
    assert [line and line["key"] for line in lines] == ["a", None, None, None, "e"]
    assert list(refused) == [2, 3, 4]
    assert ("'id' is not there" in refused[2], refused[3]) == (True, "has 1 cell, but the header has 2")


def test_the_header_of_a_joined_file_is_no_record(tmp_path: Path) -> None:
    lines, refused = load(saved(tmp_path, "id,n\na,1\n\ufeffid,n\nb,2\n"), key="id")
    assert [line and line["data"] for line in lines] == [{"id": "a", "n": 1}, None, {"id": "b", "n": 2}]
    assert list(refused) == [2]


def test_a_key_within_an_object(tmp_path: Path) -> None:
    """As `mongoexport` writes it."""
    path = saved(tmp_path, '{"_id":{"$oid":"65a1"},"n":5}\n{"_id.$oid":"65a2"}\n{"_id":7}\n', "x.json")
    for flags in ({"key": "_id.$oid"}, {"key_template": "{_id.$oid}"}):
        lines, refused = load(path, **flags)
        assert [line and line["key"] for line in lines] == ["65a1", "65a2", None]
        assert refused == {3: "the key's field '_id.$oid' is not there"}
    _, refused = load(path, key="_id")
    assert refused[1] == "the key's field '_id' is an object; name a field in it, such as '_id.$oid'"


def test_faults_of_texts_are_described(tmp_path: Path) -> None:
    path = saved(tmp_path, '{"id":"a"}\n{"id":"b","x":"\\ud800"}\n', "x.json")
    _, refused = load(path, key="id")
    assert refused == {2: "is not a valid JSON object: U+D800 at character 0 stands alone (at /x)"}
    with pytest.raises(InputError, match="begins in line 2: a cell begins with a quote and has text after"):
        load(saved(tmp_path, 'a\tb\nx\t"un\ny\t"z"\n', "x.tsv"))


def test_an_empty_row_keeps_its_number(tmp_path: Path) -> None:
    """Records are known by their number when a load is repeated, and may be named by it."""
    path = saved(tmp_path, "id,n\na,1\n,\n\nd,4,x\ne,5\n,\n")
    records = Records(path, LoadOptions(key_template="{#}"))
    (chunk,) = chunks_of(records)
    lines = chunk.data.splitlines()
    assert [line and json.loads(line) for line in lines[:3]] == [
        {"key": "1", "data": {"id": "a", "n": 1}},
        b"",
        b"",
    ]
    assert (list(records.reasons), json.loads(lines[4])["key"], len(lines)) == ([4], "5", 5)


@pytest.mark.parametrize(
    "flags",
    [
        {"text": ("nothing",)},
        {"key": "nothing"},
        {"key": "n", "boolean": "n"},
        {"sheet": "a"},
        {"timezone": "Mars"},
        {"text": ("id",), "number": ("id",)},
        {"delimiter": "ab"},
        {"key": "id", "key_template": "{id}"},
        {"key_template": "no field"},
    ],
)
def test_flags_that_do_not_fit_the_file(tmp_path: Path, flags: dict[str, Any]) -> None:
    with pytest.raises(UsageError):
        load(saved(tmp_path, TABLE), **flags)


DOCUMENTS = '{"id": "a", "x": 1.0e2, "x": 2}', '{"id":7,"y":[{"z":"}\\n{"}]}'
PRETTY = '{\n  "id": "a",\n  "x": 1.0e2,\r\n  "x": 2\n}'


@pytest.mark.parametrize(
    "text",
    [
        "\n".join(DOCUMENTS),
        "\ufeff\n" + "\r\n\r\n".join(DOCUMENTS) + "\r\n",
        "[" + ",".join(DOCUMENTS) + "]",
        "[\n" + ",\n".join(DOCUMENTS) + "\n]\n",
        "".join(DOCUMENTS),
        "\n\ufeff".join(DOCUMENTS),
        "[" + "]\n\ufeff[".join(DOCUMENTS) + "]",
        f"{PRETTY}\n{DOCUMENTS[1]}",
        f"[{PRETTY}, {DOCUMENTS[1]}]",
    ],
)
def test_json_in_any_layout(tmp_path: Path, text: str) -> None:
    path = saved(tmp_path, text, "x.json")
    records = Records(path, LoadOptions(key="id"))
    data = [bytes(line.data).replace(b" ", b"") for line in records if line != b""]
    assert data == [document.replace(" ", "").encode() for document in DOCUMENTS]
    assert records.reasons == {}


def test_a_value_larger_than_what_is_read_at_once(tmp_path: Path) -> None:
    documents = [{"id": str(number), "text": "x" * 300_000} for number in range(3)]
    lines, _ = load(saved(tmp_path, json.dumps(documents, indent=1), "x.json"), key="id")
    assert [line["data"] for line in lines] == documents


def test_keys_are_as_numbers_are_stored(tmp_path: Path) -> None:
    lines, _ = load(saved(tmp_path, '{"id":7.0}\n{"id":1e2}\n{"id":8}\n', "x.json"), key="id")
    assert [line["key"] for line in lines] == ["7", "100", "8"]


@pytest.mark.parametrize("line", ["[1]", "{", '{"other":1}', '{"id":1.5}', '{"id":null}'])
def test_a_document_without_a_usable_key_is_held_back_alone(tmp_path: Path, line: str) -> None:
    lines, refused = load(saved(tmp_path, f'{{"id":"a"}}\n{line}\n{{"id":"c"}}\n', "x.ndjson"), key="id")
    assert [each and each["key"] for each in lines] == ["a", None, "c"]
    assert list(refused) == [2]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"id,n\n1,2\n", "--format csv"),
        (b'[{"a":1},\n{"a":]', "line 2 is not JSON"),
        (b'[{"a":1}\n', "does not end"),
        (b'{"a":1}\n{"a":"\xff"}\n', "byte 0xff is not UTF-8"),
        (gzip.compress(b'{"data":{}}\n' * 1000, mtime=0)[:-20], "cannot read"),
    ],
)
def test_input_that_is_not_json_is_refused_whole(tmp_path: Path, content: bytes, message: str) -> None:
    with pytest.raises(InputError, match=message):
        load(saved(tmp_path, content, "x.json"))


def test_key_rules() -> None:
    rule = key_rule(None, "{a}-{#}")
    assert rule is not None
    assert (rule.fields, rule.key_of({"a": 7}, 3)) == (("a",), "7-3")


def test_one_text_in_place_of_several_is_not_split_into_characters(tmp_path):
    lines, _ = load(saved(tmp_path, "grade,zip\nA,1\nNA,2\n"), null="NA", text="zip")
    assert [each["data"] for each in lines] == [{"grade": "A", "zip": "1"}, {"zip": "2"}]


@pytest.mark.parametrize("option", ["format", "decimal", "empty"])
def test_an_unknown_choice_is_refused(option):
    with pytest.raises(UsageError):
        LoadOptions(**{option: "other"})


@pytest.mark.parametrize(
    "text", ['[{"id":1},\n{"id":2},\n{"id"', '{\n"id":1}\n{\n"id":2}\n{,', '[{"id":1} 2]']
)
def test_a_file_that_breaks_off_yields_no_record(tmp_path, text):
    with pytest.raises(InputError):
        next(iter(Records(saved(tmp_path, text, "x.json"), LoadOptions(key="id"))))


def test_a_first_row_that_is_a_record_is_not_dropped(tmp_path):
    path = saved(tmp_path, "a1,Ann,10\na2,Bob,20\n")
    with pytest.raises(InputError, match="--no-header"):
        first_line(path, columns="id,name,n")
    assert "--no-header" in refusal(path)
    both = [{"id": "a1", "name": "Ann", "n": 10}, {"id": "a2", "name": "Bob", "n": 20}]
    assert loaded(path, columns="id,name,n", no_header=True) == (both, "")
    assert loaded(path, columns="id,name,n", header=True) == (both[1:], "")
    assert loaded(saved(tmp_path, "Nr,Who,Sum\na2,Bob,20\n"), columns="id,name,n") == (both[1:], "")
    assert "--no-header" in refusal(saved(tmp_path, "a,Ann\nb,Bob\n"), columns="id,name")


@pytest.mark.parametrize("label", ["Total", "GRAND TOTAL:", "Summe"])
def test_a_total_is_left_out(tmp_path, label):
    path = saved(tmp_path, f"id,n\n1,0.10\n2,0.20\n\n{label},0.30\n")
    found, notices = loaded(path, key="id")
    assert (found, "left out" in notices) == ([{"id": 1, "n": 0.1}, {"id": 2, "n": 0.2}], True)
    found, notices = loaded(path, key="id", keep_total=True, text="id")
    assert (len(found), notices) == (3, "")


@pytest.mark.parametrize(
    ("last", "is_doubted"), [(",31", True), ("Total,31", True), ("Total SE,30", True), ("c,30", False)]
)
def test_a_row_that_may_be_a_total_needs_a_flag(tmp_path, last, is_doubted):
    path = saved(tmp_path, f"id,n\na,10\nb,20\n{last}\n")
    if is_doubted:
        assert "--keep-total" in refusal(path)
    assert len(loaded(path, keep_total=is_doubted)[0]) == 3


@pytest.mark.parametrize("delimiter", "\t,;")
def test_a_quote_does_not_join_rows_silently(tmp_path, delimiter):
    path = saved(tmp_path, 'id,note,n\na,"big,1\nb,plain,2\nc,pipe 5",3\n'.replace(",", delimiter))
    with pytest.raises(InputError, match="line 2 joins 3 lines"):
        first_line(path, delimiter=delimiter)
    found, _ = loaded(path, delimiter=delimiter, quotes="none")
    assert [each["note"] for each in found] == ['"big', "plain", 'pipe 5"']
    assert len(loaded(path, delimiter=delimiter, quotes="double")[0]) == 1
    assert loaded(saved(tmp_path, 'id,to\na,"Main St\nBern, CH"\n'))[0] == [
        {"id": "a", "to": "Main St\nBern, CH"}
    ]


def test_two_quotes_are_an_empty_text(tmp_path):
    path = saved(tmp_path, 'a,t,n\n"x"",""\n","",""\ny,,1\n')
    assert loaded(path, empty="null")[0] == [
        {"a": 'x","\n', "t": "", "n": None},
        {"a": "y", "t": None, "n": 1},
    ]
    assert loaded(path)[0] == [{"a": 'x","\n', "t": ""}, {"a": "y", "n": 1}]
    assert "t" not in loaded(path, null=[""])[0][0]
    assert loaded(saved(tmp_path, '"a","t"\n"x",""\n'))[0] == [{"a": "x"}]


@pytest.mark.parametrize("content", ["", "\ufeff \r\n\n", gzip.compress(b"", mtime=0)])
def test_an_empty_json_file_is_refused(tmp_path, content):
    with pytest.raises(InputError, match="is empty"):
        first_line(saved(tmp_path, content, "x.json"))
