"""PostgreSQL's text format of each type."""

from __future__ import annotations

import re
from collections.abc import Callable
from decimal import Decimal
from functools import partial

from stele.query.postgres import (
    addresses,
    arrays,
    bytea,
    day_times,
    enums,
    floats,
    interval_styles,
    intervals,
    json_texts,
    jsonb,
    mirrored_constants,
    numeric,
    texts,
    times,
    zones,
)
from stele.query.postgres.numeric import SPACES
from stele.query.postgres.sqlstates import WRONG_TYPE, Failed, invalid_text, unsupported
from stele.query.postgres.types import FLOATS, HELD_AS_PRINTED, INTEGERS, MIRRORED_UNORDERED, TEXT, Type
from stele.query.values.decimals import DeclaredDecimal, decimal_text
from stele.query.values.model import MISSING, Value, kind_of
from stele.query.values.timestamps import Timestamp

_TIMES = ("date", "timestamp", "timestamptz")
_TEXTS = ("text", "varchar", "bpchar", "uuid", "bytea", "unknown", "anyenum", "json")
_MIRRORED_TEXTS = (*MIRRORED_UNORDERED, "macaddr", "varbit", "xml", "record", "other")
_TRUTHS = {
    word[:length]: truth
    for words, truth in ((("true", "yes", "on", "1"), True), (("false", "no", "off", "0"), False))
    for word in words
    for length in range(1 + word.startswith("o"), len(word) + 1)
}
_is_uuid = re.compile(r"(\{)?(?:[0-9a-fA-F]{4}-?){7}[0-9a-fA-F]{4}(?(1)\})").fullmatch


def _read_bool(text: str) -> bool:
    found = _TRUTHS.get(text.strip(SPACES).lower())
    if found is None:
        raise invalid_text("boolean", text)
    return found


def _read_uuid(text: str) -> str:
    if not _is_uuid(text):
        raise invalid_text("uuid", text)
    digits = text.strip("{}").replace("-", "").lower()
    return "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))


def _read_text(text: str) -> str:
    if "\0" in text:
        raise Failed("22021", 'invalid byte sequence for encoding "UTF8": 0x00')
    return text


def _read_array(read: Callable[[str], Value], text: str) -> list[Value]:
    return [None if each is None else read(each) for each in arrays.elements(text)]


def _write_array(write: Callable[[Value], str | None], items: list[Value]) -> str:
    return "{" + texts.joined(",", [arrays.quoted(write(each)) for each in items]) + "}"


_READERS: dict[str, Callable[[str], Value]] = {
    **dict.fromkeys(_TEXTS, _read_text),
    **{name: partial(numeric.read_integer, name) for name in INTEGERS},
    **{name: partial(floats.read, name) for name in FLOATS},
    "bpchar": lambda text: _read_text(text).rstrip(" "),
    "bool": _read_bool,
    "numeric": numeric.read_numeric,
    "time": day_times.read,
    "interval": intervals.read,
    **{name: partial(addresses.read, name) for name in ("inet", "cidr")},
    "json": json_texts.read,
    "jsonb": jsonb.read,
    "uuid": _read_uuid,
    "bytea": bytea.read,
}
_WRITERS: dict[str, Callable[[Value], str]] = {
    **dict.fromkeys((*_TEXTS, *HELD_AS_PRINTED, *_MIRRORED_TEXTS, *INTEGERS, "oid"), str),
    **{name: partial(floats.write, name) for name in FLOATS},
    "bool": lambda value: "t" if value else "f",
    "numeric": decimal_text,
    "jsonb": jsonb.write,
    "money": lambda value: f"{'-' * (value < 0)}${value.copy_abs():,.2f}",
}
_HELD_AS: dict[str, tuple[type, ...]] = {
    **dict.fromkeys((*_TEXTS, *HELD_AS_PRINTED, *_MIRRORED_TEXTS), (str,)),
    **dict.fromkeys((*INTEGERS, "oid"), (int,)),
    **dict.fromkeys(FLOATS, (float, int)),
    **dict.fromkeys(_TIMES, (Timestamp,)),
    "bool": (bool,),
    **dict.fromkeys(("numeric", "money"), (DeclaredDecimal, Decimal)),
    "interval": (intervals.Interval,),
}


def checked(type_: Type, value: Value) -> Value:
    """Return `value` if it has `type_`, or raise Failed. A value may predate its field's declaration."""
    if type_.name != "jsonb" and type(value) not in _HELD_AS.get(type_.name, (list,)):
        raise Failed(WRONG_TYPE, f"a value of type {type_} is stored as {kind_of(value)}")
    return value


def reader(type_: Type) -> Callable[[str], Value]:
    """The parser of a type, which ignores the modifier and raises Failed."""
    name = type_.element.name
    read: Callable[[str], Value]
    if name in _TIMES:
        read = partial(times.read, name, zones.session())
    elif type_.enum:
        read = enums.reader(type_.enum)
    else:
        read = _READERS.get(name) or partial(mirrored_constants.read, name)
    return partial(_read_array, read) if type_.is_array else read


def writer(type_: Type) -> Callable[[Value], str | None]:
    """The formatter of a type, which returns None for null. Raises Invalid."""
    if type_.category == "E":
        return writer(TEXT)
    write: Callable[[Value], str]
    if type_.is_array:
        write = partial(_write_array, writer(type_.element))
    elif type_.name in _TIMES:
        write = partial(times.write, type_.name, zones.session())
    elif type_.name == "interval":
        write = interval_styles.writer()
    elif type_.name != "bpchar":
        write = _WRITERS[type_.name]
    elif type_.arguments:
        write = partial(_padded, type_.arguments[0])
    else:
        raise unsupported("a value of type character without one length (cast it to text)")
    held_as = _HELD_AS.get(type_.name, ())

    def written(value: Value) -> str | None:
        if type(value) in held_as:
            return write(value)
        return None if value is None or value is MISSING else write(checked(type_, value))

    return written


def _padded(length: int, text: str) -> str:
    return text.ljust(length)
