"""Converts between the text format of values, which nodes use, and PostgreSQL's binary format."""

from __future__ import annotations

import struct
import uuid
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, date, datetime, timedelta
from functools import partial
from ipaddress import ip_address, ip_interface
from typing import NamedTuple

from stele.gateway.errors import LIMIT_EXCEEDED, Refusal, unsupported
from stele.gateway.limits import MESSAGE_SIZE_BYTES_MAX
from stele.gateway.messages import Fields, text_of
from stele.query.postgres import arrays, enums, intervals
from stele.query.postgres.types import OIDS as _ENGINE_OIDS

OIDS = _ENGINE_OIDS | {"char": 18, "name": 19, "oid": 26, "json": 114}
OIDS |= {"_char": 1002, "_name": 1003, "_oid": 1028, "_json": 199}
_NAMES = {oid: name for name, oid in OIDS.items()}

_INVALID = "22P03"
_EPOCH = datetime(2000, 1, 1)
_MICROSECOND = timedelta(microseconds=1)
_FOUR_CENTURIES = timedelta(days=146_097)
_NEGATIVE = 0x4000
_NUMERIC_WORDS = {"NaN": 0xC000, "Infinity": 0xD000, "-Infinity": 0xF000}
_NUMERIC_SCALE_MAX = 0x3FFF
_FAMILIES = {4: 2, 16: 3}
"""PostgreSQL's numbers of the address families, by the size of an address."""
_FLOAT_WORDS = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}


class Codec(NamedTuple):
    encode: Callable[[str], bytes]
    decode: Callable[[bytes], str]
    size_bytes: int = -1


def oid_of(type_name: str) -> int:
    return enums.oid_of(type_name) or OIDS[type_name]


def name_of(oid: int) -> str | None:
    return _NAMES.get(oid) or enums.name_of(oid)


def _integer(size_bytes: int, *, signed: bool = True) -> Codec:
    return Codec(
        lambda text: int(text).to_bytes(size_bytes, signed=signed),
        lambda content: str(int.from_bytes(content, signed=signed)),
        size_bytes,
    )


def _float(layout: struct.Struct) -> Codec:
    def decode(content: bytes) -> str:
        text = repr(layout.unpack(content)[0])
        return _FLOAT_WORDS.get(text, text)

    return Codec(lambda text: layout.pack(float(text)), decode, layout.size)


def _encode_numeric(text: str) -> bytes:
    if text in _NUMERIC_WORDS:
        return struct.pack("!hhHH", 0, 0, _NUMERIC_WORDS[text], 0)
    whole, _, fraction = text.removeprefix("-").partition(".")
    padded = "0" * (-len(whole) % 4) + whole + fraction + "0" * (-len(fraction) % 4)
    first, last = (len(padded) - len(padded.lstrip("0"))) // 4, (len(padded.rstrip("0")) + 3) // 4
    digits = [int(padded[4 * place : 4 * place + 4]) for place in range(first, last)]
    weight = (len(whole) + 3) // 4 - 1 - first if digits else 0
    sign = _NEGATIVE if text[0] == "-" and digits else 0
    return struct.pack(f"!HhHH{len(digits)}H", len(digits), weight, sign, len(fraction), *digits)


def _decode_numeric(content: bytes) -> str:
    fields = Fields(content, _INVALID)
    count, weight = fields.integer(2), fields.integer(2, signed=True)
    sign, scale = fields.integer(2), fields.integer(2)
    digits = [fields.integer(2) for _ in range(count)]
    fields.end()
    for word, code in _NUMERIC_WORDS.items():
        if sign == code:
            return word
    if sign not in (0, _NEGATIVE) or scale > _NUMERIC_SCALE_MAX or any(each > 9999 for each in digits):
        raise Refusal(_INVALID, 'invalid external "numeric" value')
    text, point = "".join([f"{each:04}" for each in digits]), 4 * (weight + 1)
    whole = text[: max(point, 0)].ljust(point, "0").lstrip("0") or "0"
    fraction = ("0" * min(-point, scale) + text[max(point, 0) :]).ljust(scale, "0")[:scale]
    return ("-" if sign else "") + whole + ("." + fraction if scale else "")


def _moment(size_bytes: int, count_of: Callable[[str], int], text_at: Callable[[int], str]) -> Codec:
    largest = (1 << 8 * size_bytes - 1) - 1
    counts = {"infinity": largest, "-infinity": -largest - 1}
    words = {count: word for word, count in counts.items()}

    def decode(content: bytes) -> str:
        count = int.from_bytes(content, signed=True)
        try:
            return words.get(count) or text_at(count)
        except OverflowError:
            raise unsupported("a date outside the years 1 to 9999") from None

    return Codec(
        lambda text: (counts.get(text) or count_of(text)).to_bytes(size_bytes, signed=True),
        decode,
        size_bytes,
    )


def _timestamp(zone: str) -> Codec:
    epoch = _EPOCH.replace(tzinfo=UTC) if zone else _EPOCH

    def since_epoch(text: str) -> timedelta:
        """The time from PostgreSQL's epoch to the timestamp `text`.

        A time zone can shift it into 1 BC or the year 10000, which `datetime` cannot represent.
        """
        if text.endswith(" BC"):
            return since_epoch("0400" + text[4:-3]) - _FOUR_CENTURIES
        if text.startswith("10000"):
            return since_epoch("9600" + text[5:]) + _FOUR_CENTURIES
        return datetime.fromisoformat(text) - epoch

    return _moment(
        8,
        lambda text: since_epoch(text) // _MICROSECOND,
        lambda count: (_EPOCH + count * _MICROSECOND).isoformat(" ") + zone,
    )


def _encode_interval(text: str) -> bytes:
    found = intervals.read(text)
    return struct.pack("!qii", found.time_us, found.days, found.months)


def _decode_interval(content: bytes) -> str:
    time_us, days, months = struct.unpack("!qii", content)
    return f"{months} mons {days:+} days {'-' if time_us < 0 else '+'}{_clock(abs(time_us))}"


def _clock(time_us: int) -> str:
    seconds, fraction = divmod(time_us, 10**6)
    return f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}.{fraction:06}"


def _encode_address(is_cidr: bool, text: str) -> bytes:
    found = ip_interface(text)
    family = _FAMILIES[len(found.packed)]
    return bytes([family, found.network.prefixlen, is_cidr, len(found.packed)]) + found.packed


def _decode_address(content: bytes) -> str:
    packed = content[4:]
    if len(packed) not in _FAMILIES or (content[0], content[3]) != (_FAMILIES[len(packed)], len(packed)):
        raise Refusal(_INVALID, 'invalid external "inet" or "cidr" value')
    return f"{ip_address(packed)}/{content[1]}"


def _decode_jsonb(content: bytes) -> str:
    if content[:1] != b"\1":
        raise Refusal(_INVALID, "unsupported jsonb version number")
    return text_of(content[1:])


def _encode_array(element: Codec, oid: int, text: str) -> bytes:
    if text == "{}":
        return struct.pack("!iiI", 0, 0, oid)
    if arrays.has_dimensions(text):
        raise unsupported("the binary format of an array with bounds or several dimensions")
    values = [None if each is None else element.encode(each) for each in arrays.elements(text)]
    return struct.pack("!iiIii", 1, None in values, oid, len(values), 1) + with_sizes(values)


def _decode_array(element: str, content: bytes) -> str:
    fields = Fields(content, _INVALID)
    dimensions, flags, oid = fields.integer(4), fields.integer(4), fields.integer(4)
    if flags > 1:
        raise Refusal(_INVALID, "invalid array flags")
    if oid != oid_of(element):
        raise Refusal("42804", f"binary data has array element type {oid} instead of {oid_of(element)}")
    count, first = (fields.integer(4), fields.integer(4)) if dimensions else (0, 1)
    if dimensions > 1 or (count and first != 1):
        raise unsupported("an array with bounds or several dimensions")
    texts = bounded(None if (each := fields.value()) is None else decode(element, each) for _ in range(count))
    literal = arrays.literal(texts)
    fields.end()
    return literal


_TEXT = Codec(str.encode, text_of)
_CODECS = {
    "bool": Codec(lambda text: bytes([text == "t"]), lambda content: "t" if content[0] else "f", 1),
    "int2": _integer(2),
    "int4": _integer(4),
    "int8": _integer(8),
    "oid": _integer(4, signed=False),
    "float4": _float(struct.Struct("!f")),
    "float8": _float(struct.Struct("!d")),
    "numeric": Codec(_encode_numeric, _decode_numeric),
    "date": _moment(
        4,
        lambda text: (date.fromisoformat(text) - _EPOCH.date()).days,
        lambda days: str(_EPOCH.date() + timedelta(days)),
    ),
    "timestamp": _timestamp(""),
    "timestamptz": _timestamp("+00"),
    "time": Codec(
        lambda text: _encode_interval(text)[:8], lambda content: _clock(int.from_bytes(content)), 8
    ),
    **{name: Codec(partial(_encode_address, name == "cidr"), _decode_address) for name in ("inet", "cidr")},
    "interval": Codec(_encode_interval, _decode_interval, 16),
    "jsonb": Codec(lambda text: b"\1" + text.encode(), _decode_jsonb),
    "uuid": Codec(lambda text: uuid.UUID(text).bytes, lambda content: str(uuid.UUID(bytes=content)), 16),
    "bytea": Codec(lambda text: bytes.fromhex(text[2:]), lambda content: f"\\x{content.hex()}"),
    "char": Codec(lambda text: text.encode() or b"\0", lambda content: text_of(content.strip(b"\0")), 1),
    **dict.fromkeys(("text", "varchar", "bpchar", "name", "json"), _TEXT),
}
_CODECS |= {
    f"_{name}": Codec(partial(_encode_array, each, OIDS[name]), partial(_decode_array, name))
    for name, each in _CODECS.items()
}
_CODECS["unknown"] = _CODECS["void"] = _CODECS["pg_node_tree"] = _TEXT


def _codec(type_name: str) -> Codec:
    if oid := enums.oid_of(type_name):
        array = Codec(partial(_encode_array, _TEXT, oid - 1), partial(_decode_array, type_name[1:]))
        return array if type_name[0] == "_" else _TEXT
    if type_name not in _CODECS:
        raise unsupported(f"the binary format of type {type_name}")
    return _CODECS[type_name]


def encoder(type_name: str) -> Callable[[str], bytes]:
    """The function that converts a type's text to binary. Raises Refusal if it has no binary format."""
    return _codec(type_name).encode


def decode(type_name: str, content: bytes) -> str:
    """The text of a binary value. Raises Refusal."""
    codec = _codec(type_name)
    if codec.size_bytes not in (-1, len(content)):
        raise Refusal(_INVALID, f"incorrect binary data format for type {type_name}")
    return codec.decode(content)


def size_bytes_of(type_name: str) -> int:
    """The size of a type's values, as in pg_type.typlen."""
    if enums.oid_of(type_name) and type_name[0] != "_":
        return 4
    return {"name": 64, "void": 4}.get(type_name) or _CODECS.get(type_name, _TEXT).size_bytes


def bounded(texts: Iterable[str | None]) -> Iterator[str | None]:
    """Yield the texts, and raise Refusal once their total exceeds a message's limit.

    Decoding can expand a value: ten bytes of a binary numeric can mean 131,072 digits.
    """
    length = 0
    for each in texts:
        length += len(each or "")
        if length > MESSAGE_SIZE_BYTES_MAX:
            raise Refusal(LIMIT_EXCEEDED, f"parameters may have {MESSAGE_SIZE_BYTES_MAX} characters as text")
        yield each


def with_sizes(values: Iterable[bytes | None]) -> bytes:
    """Join the values of a row or array, each after its 4-byte length (-1 for null)."""
    return b"".join(
        [b"\xff\xff\xff\xff" if each is None else len(each).to_bytes(4) + each for each in values]
    )
