"""Read times by a pattern: to_date and to_timestamp.

PostgreSQL guesses where a text departs from its pattern. Such texts are refused.
"""

from __future__ import annotations

import re
from datetime import UTC, tzinfo

from stele.query.postgres import times
from stele.query.postgres.sqlstates import TIME_OUT_OF_RANGE, Failed, unsupported_value
from stele.query.values.timestamps import Timestamp

_PATTERN_LENGTH_MAX = 100
_DIGITS = {"YYYY": 4, "MM": 2, "DD": 2, "HH24": 2, "MI": 2, "SS": 2, "MS": 3, "US": 6}
_PART = re.compile(rf'{"|".join([*_DIGITS, *map(str.lower, _DIGITS)])}|"T"|.', re.DOTALL)
_SEPARATORS = ('"T"', *"-/.:, _")


def _fields(text: str, pattern: str) -> dict[str, str]:
    parts = [each.upper() for each in _PART.findall(pattern[:_PATTERN_LENGTH_MAX])]
    names = [each for each in parts if each not in _SEPARATORS]
    is_known = len(names) == len(_DIGITS.keys() & names) and not {"MS", "US"} <= {*names}
    if len(pattern) > _PATTERN_LENGTH_MAX or not is_known or "YYYY" not in names:
        raise unsupported_value(f'reading a time with the pattern "{pattern:.80}"')
    wanted = ""
    for part, following in zip(parts, [*parts[1:], ""], strict=True):
        if part in _SEPARATORS:
            wanted += re.escape(part.strip('"'))
        else:
            least = _DIGITS[part] if part == "YYYY" or following in _DIGITS else 1
            wanted += f"(?P<{part}>[0-9]{{{least},{_DIGITS[part]}}})"
    found = re.fullmatch(wanted, text)
    if found is None or not all(int(found.groupdict().get(each, 1)) for each in ("YYYY", "MM", "DD")):
        raise unsupported_value(f'the time "{text:.80}", which departs from its pattern,')
    return found.groupdict()


def to_timestamp(zone: tzinfo, text: str, pattern: str, name: str = "timestamptz") -> Timestamp:
    found = {"MM": "1", "DD": "1", "HH24": "0", "MI": "0", "SS": "0"} | _fields(text, pattern)
    if int(found["HH24"]) > 23 or int(found["SS"]) > 59:
        raise Failed(TIME_OUT_OF_RANGE, f'date/time field value out of range: "{text}"')
    fraction = found.get("US") or found.get("MS") or "0"
    return times.read(name, zone, "{YYYY}-{MM}-{DD} {HH24}:{MI}:{SS}.".format_map(found) + fraction)


def to_date(text: str, pattern: str) -> Timestamp:
    return to_timestamp(UTC, text, pattern, "date")
