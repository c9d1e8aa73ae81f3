"""Parse constants of types, such as macaddr, that occur only in tables replicated from PostgreSQL.

Most become the text that PostgreSQL prints, because the ledger stores that text. Rare spellings are refused.
"""

from __future__ import annotations

import re
from contextlib import suppress

from stele.query.postgres import numeric
from stele.query.postgres.sqlstates import unsupported_value
from stele.query.values.model import Value

_CLOCK = r"([01]?\d|2[0-3]|24(?=[0:.]+$)):([0-5]?\d)(?::([0-5]?\d)(\.\d{1,6})?)?"
_SPELLINGS = {
    "timetz": _CLOCK + r"(?!-00$)([-+](?:0\d|1[0-5])(?::30|:45)?)",
    "macaddr": r"\w\w([-:])(\w\w\1){4}\w\w",
    "varbit": r"[01]*",
    "money": r"-?\$?\d[\d,]{0,15}(\.\d\d?)?",
    "oid": r"0|[1-9]\d{0,9}",
}


def read(name: str, text: str) -> Value:
    """The value of a constant of the type `name`. Raises Failed."""
    if name in _SPELLINGS and (found := re.fullmatch(_SPELLINGS[name], text.lower(), re.ASCII)):
        with suppress(ValueError):
            match name:
                case "timetz":
                    hour, minute, second, fraction, zone = found.groups("")
                    return f"{hour:0>2}:{minute:0>2}:{second:0>2}{fraction.rstrip('.0')}{zone}"
                case "macaddr":
                    return bytes.fromhex(text.replace(found[1], "")).hex(":")
                case "varbit":
                    return text
                case "money":
                    return numeric.read_numeric(re.sub("[$,]", "", text))
                case "oid" if int(text) < 1 << 32:
                    return int(text)
    raise unsupported_value(f'"{text:.80}" as a constant of a mirrored type (cast the column to text)')
