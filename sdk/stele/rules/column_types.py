"""The column types that a declaration cannot name, and their stored forms. Journals depend on these rules.

A time, inet or cidr is the text that PostgreSQL prints, and an interval is that of its style `iso_8601`.
A numeric with a precision above 38 is a DECIMAL that has 38 of its digits. A value of an enum is its label.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from ipaddress import IPv4Address, ip_interface, ip_network
from typing import Any

from stele.rules.declaration import PRECISION_MAX, Enum, Field
from stele.rules.errors import DeclarationInvalid

_DECIMALS_KEPT = 20
"""The scale to which a long numeric is reduced, unless all of its whole digits leave room for more."""

_type = re.compile(
    r"inet|cidr|interval|time(?:\(([0-6])\))?|numeric\((\d{2,4}),(\d{1,4})\)", re.ASCII
).fullmatch
_is_time = re.compile(r"(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:\.\d{0,5}[1-9])?|24:00:00", re.ASCII).fullmatch
_is_address = re.compile(r"[\da-fA-F:.]{2,45}(?:/(?:0|[1-9]\d{0,2}))?", re.ASCII).fullmatch
_COUNT = r"(-?\d{1,10})"
_interval = re.compile(
    rf"P(?=.)(?:{_COUNT}Y)?(?:{_COUNT}M)?(?:{_COUNT}D)?"
    rf"(?:T(?=.)(?:{_COUNT}H)?(?:{_COUNT}M)?(?:(-?\d{{1,9}})(?:\.(\d{{1,6}}))?S)?)?",
    re.ASCII,
).fullmatch


def plain_field(sql_type: str | Enum) -> Field:
    """The declared field that holds the values of a type. Raises DeclarationInvalid for an unknown type."""
    if isinstance(sql_type, Enum):
        return Field("STRING")
    if (found := _type(sql_type)) is None:
        raise DeclarationInvalid(f"a column cannot have the type {sql_type[:80]!r}")
    if found[2] is None:
        return Field("STRING")
    precision, scale = int(found[2]), int(found[3])
    room = max(_DECIMALS_KEPT, PRECISION_MAX - (precision - scale))
    return Field("DECIMAL", precision=PRECISION_MAX, scale=min(scale, room))


def restriction(field: Field) -> tuple[Callable[[Any], object], str] | None:
    """The (validity test, error phrase) that `field.sql_type` adds to the plain field, or None."""
    if isinstance(sql_type := field.sql_type, Enum):
        return frozenset(sql_type.labels).__contains__, f"is not a label of the enum {sql_type.name}"
    name, _, argument = sql_type.rstrip(")").partition("(")
    match name:
        case "time":
            digits = int(argument or 6)
            fact = f"is no time such as 09:30:00, with at most {digits} decimals and no zero as the last one"
            return lambda value: _is_time(value) and len(value.partition(".")[2]) <= digits, fact
        case "inet" | "cidr":
            fact = f"is no {name} in PostgreSQL's shortest form, such as 10.0.0.0/8 or 2001:db8::/32"
            return lambda value: address_text(name, value) == value, fact
        case "interval":
            return interval_parts, "is no interval such as P1Y2M3DT4H5M6.5S"
    return None


def address_text(name: str, text: str) -> str | None:
    """An inet or cidr, as `name` says, in the form that PostgreSQL prints. None if `text` is not one."""
    if not _is_address(text):
        return None
    try:
        found = ip_interface(ip_network(text) if name == "cidr" else text)
    except ValueError:
        return None
    host, bits = str(found.ip), found.network.prefixlen
    high, low = divmod(int(found), 1 << 32)
    if found.version == 6 and (high == 0xFFFF or (not high and low > 0xFFFF)):  # It embeds an IPv4 address.
        host = f"::{'ffff:' if high else ''}{IPv4Address(low)}"
    return f"{host}/{bits}" if name == "cidr" or bits < found.max_prefixlen else host


def interval_parts(text: str) -> tuple[int, int, int] | None:
    """The months, days and microseconds of a stored interval. None if `text` is not one."""
    if (found := _interval(text)) is None:
        return None
    *counts, seconds, fraction = found.groups("0")
    years, months, days, hours, minutes = map(int, counts)
    months += 12 * years
    time_us = (hours * 60 + minutes) * 60_000_000 + int(seconds + fraction.ljust(6, "0"))
    is_in_range = max(abs(months), abs(days)) < 1 << 31 and abs(time_us) < 1 << 63
    return (months, days, time_us) if is_in_range else None


def interval_length(text: str) -> str | None:
    """The microseconds of a stored interval, as a text. Intervals of one length are equal."""
    parts = interval_parts(text)
    return None if parts is None else str((parts[0] * 30 + parts[1]) * 86_400_000_000 + parts[2])
