"""A connection's SET and SHOW settings. A value that affects results is never silently ignored."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from typing import NamedTuple

from stele.gateway.errors import INVALID_VALUE, LIMIT_EXCEEDED, NOT_SUPPORTED, Refusal
from stele.gateway.limits import SETTING_SIZE_BYTES_MAX, SETTINGS_MAX
from stele.gateway.search_path import schemas_of
from stele.query.postgres import interval_styles
from stele.query.postgres.session import SERVER_VERSION
from stele.query.postgres.sqlstates import Invalid
from stele.query.postgres.zones import zone_name
from stele.wire.query_time import LONGEST, TIMEOUT_S_DEFAULT

COSIGNED = "stele.cosigned"
COMMIT_IN_PARTS = "stele.commit_in_parts"
HAS_TIMEOUT = "stele.statement_timeout_is_set"
"""The name of the setting that records whether the client has set statement_timeout.

Unlike the default, an explicit 0 asks for all the time that nodes allow.
"""

ISOLATION_LEVELS = ("serializable", "repeatable read", "read committed", "read uncommitted")
OF_TRANSACTION = ("transaction_isolation", "transaction_read_only", "transaction_deferrable")
"""Per-transaction settings. Each starts with the value of the setting `default_<name>`."""

_Check = Callable[[str], str | None]
"""Validates a setting's value: returns it as SHOW prints it, or None to refuse it."""

_UNITS_MS = {"d": 86_400_000, "h": 3_600_000, "min": 60_000, "s": 1000, "ms": 1}
_DURATION = re.compile(r"\+?((?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]+)?) *(d|h|min|s|ms|us)?")
_DURATION_MS_MAX = (1 << 31) - 1
_is_of_tuning = re.compile(
    r"(enable|geqo|jit|log|max|min)_\w+|\w+_(buffers|cost|limit|mem|size|timeout)"
).fullmatch
"""PostgreSQL's settings for its planner and its resources."""
_BOOLEANS = dict.fromkeys(("on", "true", "yes", "1", "t", "y"), "on")
_BOOLEANS |= dict.fromkeys(("off", "false", "no", "0", "f", "n"), "off")


def boolean(text: str) -> str | None:
    return _BOOLEANS.get(text.lower())


def _one_of(*values: str) -> _Check:
    return lambda text: next((each for each in values if each in (text.lower(), boolean(text))), None)


def _items(text: str) -> list[str]:
    return text.replace(",", " ").split()


def _duration_ms(text: str) -> int | None:
    found = _DURATION.fullmatch(text)
    if found is None:
        return None
    duration_ms = float(found[1]) * (0.001 if found[2] == "us" else _UNITS_MS[found[2] or "ms"])
    if duration_ms >= _DURATION_MS_MAX + 0.5:
        return None
    # PostgreSQL rounds a fraction to the next smaller unit.
    step_ms = {"d": _UNITS_MS["h"], "h": _UNITS_MS["min"], "min": _UNITS_MS["s"]}.get(found[2], 1)
    return round(duration_ms / step_ms) * step_ms


def _duration(text: str) -> str | None:
    duration_ms = _duration_ms(text)
    if not duration_ms:
        return None if duration_ms is None else "0"
    return next(f"{duration_ms // ms}{unit}" for unit, ms in _UNITS_MS.items() if duration_ms % ms == 0)


def _encoding(text: str) -> str | None:
    # With SQL_ASCII, PostgreSQL converts nothing.
    names = {"utf8": "UTF8", "unicode": "UTF8", "sqlascii": "SQL_ASCII"}
    return names.get(re.sub("[^a-z0-9]", "", text.lower()))


def _date_style(text: str) -> str | None:
    return "ISO, MDY" if {"iso", "mdy", "us"}.issuperset(_items(text.lower())) else None


def _search_path(text: str) -> str | None:
    return None if "information_schema" in schemas_of(text) else text


def _time_zone(text: str) -> str:
    try:
        return zone_name(text)
    except Invalid as error:
        raise Refusal(error.sqlstate, str(error)) from error


class _Setting(NamedTuple):
    default: str
    check: _Check | None = None
    """Validates and normalizes a new value. None for a setting that cannot be changed."""


_KNOWN = {
    COMMIT_IN_PARTS: _Setting("off", boolean),
    COSIGNED: _Setting("off", boolean),
    HAS_TIMEOUT: _Setting("off"),
    "application_name": _Setting("", str),
    "array_nulls": _Setting("on", _one_of("on")),
    "bytea_output": _Setting("hex", _one_of("hex")),
    "check_function_bodies": _Setting("on", boolean),
    "client_encoding": _Setting("UTF8", _encoding),
    "client_min_messages": _Setting("notice", _one_of("debug", "log", "notice", "warning", "error")),
    "DateStyle": _Setting("ISO, MDY", _date_style),
    "default_table_access_method": _Setting("heap", _one_of("heap")),
    "default_tablespace": _Setting("", _one_of("")),
    "default_transaction_deferrable": _Setting("off", boolean),
    "default_transaction_isolation": _Setting("serializable", _one_of(*ISOLATION_LEVELS)),
    "default_transaction_read_only": _Setting("off", boolean),
    "escape_string_warning": _Setting("on", boolean),
    "extra_float_digits": _Setting("1", _one_of("1", "2", "3")),
    "idle_in_transaction_session_timeout": _Setting("0", _duration),
    "in_hot_standby": _Setting("off"),
    "integer_datetimes": _Setting("on"),
    "IntervalStyle": _Setting("postgres", _one_of(*interval_styles.WRITERS)),
    "is_superuser": _Setting("off"),
    "jit": _Setting("off", boolean),
    "lc_collate": _Setting("C"),
    "lc_ctype": _Setting("C.UTF-8"),
    "lock_timeout": _Setting("0", _duration),
    "max_identifier_length": _Setting("63"),
    "max_index_keys": _Setting("32"),
    "row_security": _Setting("on", boolean),
    "search_path": _Setting('"$user", public', _search_path),
    "server_encoding": _Setting("UTF8"),
    "server_version": _Setting(SERVER_VERSION),
    "server_version_num": _Setting("150000"),
    "session_authorization": _Setting(""),
    "standard_conforming_strings": _Setting("on", _one_of("on")),
    "statement_timeout": _Setting("0", _duration),
    "synchronous_commit": _Setting("on", _one_of("on", "off", "local", "remote_write", "remote_apply")),
    "TimeZone": _Setting("UTC", _time_zone),
    "track_counts": _Setting("off"),
    "transaction_deferrable": _Setting("off", boolean),
    "transaction_isolation": _Setting("serializable", _one_of(*ISOLATION_LEVELS)),
    "transaction_read_only": _Setting("off", boolean),
    "xmloption": _Setting("content", _one_of("content", "document")),
}
_SPELLINGS = {name.lower(): name for name in _KNOWN}
_REPORTED = (
    *("application_name", "client_encoding", "DateStyle", "default_transaction_read_only", "in_hot_standby"),
    *("integer_datetimes", "IntervalStyle", "is_superuser", "server_encoding", "server_version"),
    *("session_authorization", "standard_conforming_strings", "TimeZone"),
    *(COMMIT_IN_PARTS, COSIGNED),  # A pooler can keep only the reported settings for each client.
)


class Values(NamedTuple):
    """An immutable snapshot of the settings: the `current` values, and those `lasting` past a commit."""

    current: Mapping[str, str]
    lasting: Mapping[str, str]


class Settings:
    """The values of SET and SHOW for one connection. Methods raise Refusal."""

    def __init__(self, user: str, *, has_policy: bool, commits_in_parts: bool = False) -> None:
        self._has_policy = has_policy
        self._initial: Mapping[str, str] = {name: each.default for name, each in _KNOWN.items()} | {
            "session_authorization": user,
            COMMIT_IN_PARTS: "on" if commits_in_parts else "off",
        }
        self.values = Values(self._initial, self._initial)
        self._reported: Mapping[str, str] = {}
        self._chosen: set[str] = set()
        """The settings of the isolation level that the client has set."""

    def __getitem__(self, name: str) -> str:
        return self.values.current[name]

    @property
    def commits_in_parts(self) -> bool:
        return self[COMMIT_IN_PARTS] == "on"

    @property
    def formats(self) -> tuple[str, str]:
        """The time zone and the style of intervals, which decide how nodes print values."""
        return self["TimeZone"], self["IntervalStyle"]

    @property
    def keeps_snapshot(self) -> bool:
        """Whether queries must not see later commits. The default level is only shown as serializable."""
        is_strict = bool(self._chosen) and self["transaction_isolation"] in ISOLATION_LEVELS[:2]
        return is_strict or self[COSIGNED] == "on"

    def duration_s(self, name: str) -> float | None:
        """The value of a timeout setting in seconds, or None for no limit."""
        text = self[name]
        return None if text == "0" else (_duration_ms(text) or 0) / 1000

    @property
    def query_timeout_s(self) -> float | None:
        """The query timeout to request: LONGEST for the node's maximum, or None for the node's default.

        The gateway enforces statement_timeout itself.
        """
        wants_more = (
            self[HAS_TIMEOUT] == "on"
            and (self.duration_s("statement_timeout") or math.inf) > TIMEOUT_S_DEFAULT
        )
        return LONGEST if wants_more else None

    def find(self, name: str) -> str | None:
        return self.values.current.get(spelling(name))

    def show(self, name: str) -> str:
        if (value := self.find(name)) is None:
            raise _unknown(name)
        return value

    def set(self, name: str, text: str | None, *, is_local: bool = False) -> None:
        """Change a setting. A `text` of None restores its value at the start of the connection."""
        name = spelling(name)
        value = self._checked(name, self._initial.get(name, "") if text is None else text)
        current, lasting = self.values
        if name not in current and len(current) >= len(_KNOWN) + SETTINGS_MAX:
            raise Refusal(LIMIT_EXCEEDED, f"a connection may have {SETTINGS_MAX} settings of its own")
        change = {name: value}
        if name.endswith("transaction_isolation"):
            self._chosen.add(name)
        if name == "statement_timeout":
            change[HAS_TIMEOUT] = self._initial[HAS_TIMEOUT] if text is None else "on"
        if not is_local and name not in OF_TRANSACTION:
            lasting = {**lasting, **change}
            if name.removeprefix("default_") in OF_TRANSACTION:
                lasting[name.removeprefix("default_")] = value
        self.values = Values({**current, **change}, lasting)

    def _checked(self, name: str, text: str) -> str:
        if len(name.encode()) + len(text.encode()) > SETTING_SIZE_BYTES_MAX:
            raise Refusal(LIMIT_EXCEEDED, f"a setting may have {SETTING_SIZE_BYTES_MAX} bytes")
        if name not in _KNOWN:
            if "." not in name or name.startswith("stele."):
                raise _unknown(name)
            return text
        default, check = _KNOWN[name]
        if check is None:
            raise Refusal("55P02", f'parameter "{name}" cannot be changed')
        value = check(text.strip())
        if value is None and check in (boolean, _duration):
            raise Refusal(INVALID_VALUE, f'invalid value for parameter "{name}": "{text}"')
        if value is None:
            raise Refusal(NOT_SUPPORTED, f'"{text}" is not supported for parameter "{name}"; use {default}')
        if (name, value) == (COSIGNED, "on") and not self._has_policy:
            raise Refusal("55000", f"{COSIGNED} needs a gateway that was started with --policy")
        return value

    def reset_all(self) -> None:
        kept = {name: self[name] for name in OF_TRANSACTION}
        self.roll_back(Values({**self._initial, **kept}, self._initial))

    def roll_back(self, earlier: Values) -> None:
        """Restore earlier settings, but never turn stele.cosigned off: later reads would be unverified."""
        pairs = zip(earlier, self.values, strict=True)
        self.values = Values(
            *[{**old, COSIGNED: "on"} if new[COSIGNED] == "on" else old for old, new in pairs]
        )

    def end_transaction(self, values: Values) -> None:
        self.values = Values(values.lasting, values.lasting)
        self._chosen.discard("transaction_isolation")

    def end_startup(self) -> None:
        """Make the present values those that RESET restores."""
        self._initial = self.values.lasting
        self.end_transaction(self.values)

    def unreported(self) -> list[tuple[str, str]]:
        """The changes since the last call that need a ParameterStatus."""
        known, current = self._reported, self.values.current
        self._reported = current
        if known is current:
            return []
        return [(name, current[name]) for name in _REPORTED if known.get(name) != current[name]]


def spelling(name: str) -> str:
    """Return a setting's name in PostgreSQL's capitalization, such as "DateStyle"."""
    return _SPELLINGS.get(name.lower(), name.lower())


def _unknown(name: str) -> Refusal:
    if _is_of_tuning(name):
        return Refusal(NOT_SUPPORTED, f'the configuration parameter "{name}" is not supported')
    return Refusal("42704", f'unrecognized configuration parameter "{name}"')
