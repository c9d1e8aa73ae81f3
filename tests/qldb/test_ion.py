"""Ion values as text, as binary, and back."""

from __future__ import annotations

import json
from decimal import Decimal
from typing import Any

import pytest
from amazon.ion import simpleion
from amazon.ion.simple_types import IonPyDict, IonPyNull
from amazon.ion.simpleion import IonPyValueModel
from hypothesis import assume, example, given

from stele.qldb import ion, ion_binary
from stele.qldb.document import from_json, to_json
from stele.qldb.errors import InvalidIon
from stele.qldb.ion import read_binary, read_plain_stream, read_text, write_binary, write_text
from stele.qldb.ion_hash import ion_hash
from stele.qldb.limits import ANNOTATIONS_MAX
from tests.qldb.random_ion import DOCUMENTS, ION, Written

ZEROS = "0" * 64


@given(ION)
def test_every_value_survives_text_and_binary(written: Written) -> None:
    text, value = f"[{written[0]}]", [written[1]]
    expected = ion_hash(value)
    assert ion_hash(read_text(text)) == expected
    assert ion_hash(read_text(write_text(value))) == expected
    assert ion_hash(read_binary(write_binary(value))) == expected


@given(ION)
def test_python_and_c_read_and_write_the_same(written: Written) -> None:
    value = [written[1]]
    assert ion_hash(read_binary(ion_binary.write(value))) == ion_hash(value)
    assume(not ion._is_rare(value))
    data = write_binary(value)
    for model in (
        IonPyValueModel.MAY_BE_BARE,
        IonPyValueModel.MAY_BE_BARE | IonPyValueModel.STRUCT_AS_STD_DICT,
    ):
        by_c = simpleion.loads(data, single_value=False, value_model=model)
        is_plain = model != IonPyValueModel.MAY_BE_BARE
        assert _described(ion_binary.read(data, read_binary, structs_are_dicts=is_plain)) == _described(by_c)


def _described(value: Any) -> Any:
    """The value with the types and annotations of all its parts."""
    inner = None if isinstance(value, IonPyNull) else value
    if isinstance(value, dict | IonPyDict):
        inner = [(name, _described(member)) for name, member in value.items()]
    elif isinstance(value, list):
        inner = [_described(each) for each in value]
    kind = getattr(value, "ion_type", None)
    return type(value), kind, getattr(value, "ion_annotations", ()), repr(inner)


@pytest.mark.system
@given(DOCUMENTS)
def test_every_document_survives_json(written: Written) -> None:
    assert ion_hash(from_json(to_json(written[1]))) == ion_hash(written[1])


@pytest.mark.extended
@given(DOCUMENTS)
@example((f"{{a:[1.{ZEROS}, x::{{b:(y::{{}})}}]}}", read_text(f"{{a:[1.{ZEROS}, x::{{b:(y::{{}})}}]}}")))
def test_documents_of_the_fast_decoder_survive_text_binary_and_json(written: Written) -> None:
    text, value = written
    for stream in (text.encode(), write_binary(value)):
        (plain,) = read_plain_stream(stream)
        expected = ion_hash(plain)  # That of the document, unless it has repeated fields.
        assert ion_hash(read_text(write_text(plain))) == expected
        assert ion_hash(read_binary(write_binary(plain))) == expected
        assert ion_hash(from_json(to_json(plain))) == expected


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        (f'"Zoë {ZEROS}"', str),
        (f"['{ZEROS}', 4{ZEROS}]", list),
        ("::".join("abcdefghijk") + '::{name:"Zoë"}', None),
        (f'{{name:"Zoë",amount:1.{ZEROS}}}', None),
        (f'{{"\U0001d800":"\U0001d800\\\\U0001d800",amount:1.{ZEROS}}}', None),
    ],
)
def test_long_numbers_change_nothing_else(text: str, kind: type | None) -> None:
    value = read_text(text)
    assert kind is None or type(value) is kind
    assert read_text(write_text(value)) == value
    assert "Ã" not in write_text(value)
    assert ion_hash(read_plain_stream(text.encode())[0]) == ion_hash(value)


def test_text_with_long_numbers_needs_no_slow_reader(monkeypatch: pytest.MonkeyPatch) -> None:
    text = f"[{','.join(['{a:1990-01-01,b:1.50}'] * 5_000)},1.{ZEROS}]"
    monkeypatch.delattr("amazon.ion.simpleion.load_python")
    assert len(read_text(text)) == 5_001


DIGITS = "7" * 4300


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (f"{DIGITS}1", "4300 digits"),
        (f"-{DIGITS}.1", "4300 digits"),
        (f"{DIGITS}1d5", "4300 digits"),
        (f"0x{'f' * 4000}", "4300 digits"),
        ("1d1000000000", "up to 999999999"),
        (f"1d-{'9' * 30}", "up to 999999999"),
    ],
)
def test_a_number_that_would_change_is_refused(text: str, reason: str) -> None:
    with pytest.raises(InvalidIon, match=reason):
        read_text(f"{{a:[{text}]}}")


@pytest.mark.parametrize(
    "number",
    # 10 to the power of 4,300, as an integer and as a decimal.
    [
        b"\x2e\x0d\xfa" + (10**4300).to_bytes(1786, "big"),
        b"\x5e\x0d\xfb\x80" + (10**4300).to_bytes(1786, "big"),
    ],
)
def test_a_long_number_in_binary_is_refused(number: bytes) -> None:
    with pytest.raises(InvalidIon, match="4300 digits"):
        read_binary(b"\xe0\x01\x00\xea" + number)


def test_a_number_that_could_not_be_read_is_not_written() -> None:
    long = [10**4300, -(10**4300), Decimal(f"{DIGITS}1"), Decimal("1E1000000000"), Decimal("Infinity")]
    for value in long:
        for write in (write_binary, write_text):
            with pytest.raises(InvalidIon):
                write([value])


@pytest.mark.parametrize("text", ["$ion_symbol_table::{a:2016T}", "$ion_1_0"])
def test_what_defines_symbols_is_a_value_only_inside_another_one(text: str) -> None:
    outer = read_text(f"{{v:{text}}}")
    assert write_text(outer) == f"{{v:{text}}}"
    for write in (write_binary, write_text):
        with pytest.raises(InvalidIon, match="only inside another one"):
            write(outer["v"])


@pytest.mark.parametrize("fraction", ["0000000000", "123456789012"])
def test_a_fraction_that_would_change_is_refused(fraction: str) -> None:
    text = f"2026-01-01T00:00:00.{fraction}Z"
    with pytest.raises(InvalidIon, match="9 digits after the seconds"):
        read_text(f"{{a:[{text}]}}")
    assert read_text(f'"{text}"') == text


@pytest.mark.parametrize("annotation", ["a::", "'x y' /* :: */ :: ", "a// c\n::"])
def test_annotations_are_limited(annotation: str, monkeypatch: pytest.MonkeyPatch) -> None:
    most = read_text(annotation * ANNOTATIONS_MAX + f'"{"a::" * 99}"')
    assert len(read_binary(write_binary(most)).ion_annotations) == ANNOTATIONS_MAX
    monkeypatch.delattr("amazon.ion.simpleion.load_python")  # Its time is quadratic.
    text = annotation * (ANNOTATIONS_MAX + 1) + "1"
    with pytest.raises(InvalidIon, match=str(ANNOTATIONS_MAX)):
        read_text(text)
    assert dict(from_json(json.dumps({"n": 1, "$ion": {"n": text}}).encode())) == {"n": 1}
    most.ion_annotations += most.ion_annotations[:1]
    with pytest.raises(InvalidIon, match=f"{ANNOTATIONS_MAX} annotations"):
        read_binary(ion_binary.write(most))
