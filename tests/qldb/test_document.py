"""Ion documents in canonical JSON, and back."""

from __future__ import annotations

from decimal import Decimal
from unittest.mock import patch

import pytest
from amazon.ion import simpleion
from amazon.ion.simple_types import IonPyDict
from hypothesis import given
from hypothesis import strategies as st

from node.query.qldb_blocks import parameter
from stele.format.canonical import parse_object
from stele.qldb.document import from_json, to_json
from stele.qldb.errors import InvalidIon
from stele.qldb.ion import read_binary, read_text, write_binary, write_text
from stele.qldb.ion_hash import ion_hash
from tests.qldb.samples import CASES
from tests.vectors import cases


def check(value: object) -> None:
    """As a member of a document, which is one itself if it can."""
    member = IonPyDict()
    member["a"] = [value]
    for document in (value, member):
        if isinstance(document, IonPyDict):
            payload = to_json(document)
            assert parse_object(payload)[1] == payload
            assert ion_hash(from_json(payload)) == ion_hash(document)


@pytest.mark.parametrize(
    "case", CASES + cases("qldb-vectors", "ion_hash"), ids=lambda case: case.get("ion", "binary")[:24]
)
def test_every_value_comes_back(case: dict[str, str]) -> None:
    check(read_text(case["ion"]) if "ion" in case else read_binary(bytes.fromhex(case["ion_binary_hex"])))


def test_nan_has_the_bits_that_clients_hash() -> None:
    text = '{a:nan,b:[x::nan,(nan)],c:{d:nan},text:"a nan"}'
    document = read_text(text)
    assert write_text(document) == text
    for value in (document, from_json(to_json(document))):
        assert write_binary(value).count(bytes.fromhex("487ff8000000000000")) == 4


def test_a_document_is_readable_json() -> None:
    text = '{to: {port: "Oslo", via: [{port: "Kiel"}]}, fee: 12.75, left: 2031-05-06, due: 2031-05-09}'
    assert to_json(read_text(text)) == (
        b'{"$ion":{"due":"timestamp","left":"timestamp"},"due":"2031-05-09","fee":12.75,'
        b'"left":"2031-05-06","to":{"port":"Oslo","via":[{"port":"Kiel"}]}}'
    )


@pytest.mark.parametrize(
    "text",
    [
        '{"$ion": "1"}',
        "{a: 1, a: 2}",
        "unit::{a: 1}",
        "{a: {$0: 1}}",
        "[" * 100 + "]" * 100,
        "{a: 9007199254740992, b: -9007199254740992, c: 9007199254740991}",
        "{a: 8.5352740501564095700493950343072860d-8, b: [unit::-1000000000000000000000000000000000000.00]}",
    ],
)
def test_what_json_would_confuse(text: str) -> None:
    check(read_text(text))


@given(st.decimals(allow_nan=False, allow_infinity=False) | st.integers() | st.floats() | st.text(max_size=9))
def test_numbers_keep_every_digit(value: Decimal | int | float | str) -> None:
    check(value)


def test_long_decimals_keep_their_last_zeros() -> None:
    """QLDB has decimals of up to 38 digits, and the precision counts for their hash."""
    text = "8.5352740501564095700493950343072860d-8"
    value = read_text(text)
    assert str(value) == text.upper().replace("D", "E")
    assert write_text(value) == text
    assert read_binary(write_binary(value)).as_tuple() == value.as_tuple()


def test_what_was_changed_without_ion_counts_as_json_says() -> None:
    changed = (
        b'{"$ion":{"a":"5.00","b":"timestamp","c":{"0":"null.int"},"d":"(1 2)"},'
        b'"a":6,"b":"tomorrow","c":[1],"d":[1,2,3],"e":7}'
    )
    assert write_text(from_json(changed)) == '{a:6,b:"tomorrow",c:[1],d:[1,2,3],e:7}'


def test_what_is_no_document_is_refused() -> None:
    for payload in (b"{", b"\xff", b"1"):
        with pytest.raises(InvalidIon):
            from_json(payload)
    with pytest.raises(InvalidIon):
        to_json(read_text("[1]"))


@pytest.mark.parametrize("text", ["1." + "0" * 5000, "[1." + "0" * 5000 + "]", "1d" + "9" * 30])
def test_numbers_that_ion_refuses_are_ignored_as_types(text: str) -> None:
    assert write_text(from_json(f'{{"a":1,"$ion":{{"a":"{text}"}}}}'.encode())) == "{a:1}"


def test_text_has_the_depth_of_binary_ion():
    def nested(levels: int) -> str:
        return "{a:" * levels + '"[[[["' + "}" * levels

    deepest = parameter(nested(128))
    assert write_text(read_binary(write_binary(from_json(to_json(deepest))))) == write_text(deepest)
    with pytest.raises(InvalidIon, match="128 values"):
        to_json(read_text(nested(129)))
    with pytest.raises(InvalidIon, match="128 values"):
        parameter(nested(129))


@pytest.mark.parametrize("prefix", ["-1", "0x", "0b"])
def test_a_huge_integer_is_refused_before_it_is_parsed(prefix: str):
    digits = prefix + "1" * 30_000
    assert read_text(f'"{digits}"') == digits
    with patch.object(simpleion, "loads") as loads, pytest.raises(InvalidIon, match="digits"):
        read_text(f"[{digits}]")
    loads.assert_not_called()
