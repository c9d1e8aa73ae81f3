"""Naming rules for ledgers, tables, indexes and documents, and table ids.

Ledger and table names are short ASCII words that need no escaping in URLs, files and metrics. Document keys
may be any text that fits into one segment of a URL's path. A table id is `name@number`, where the number
is that of the block that created the table.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from stele.format.errors import InvalidName
from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX, NAME_LENGTH_MAX

NAME_RULE = f"1 to {NAME_LENGTH_MAX} characters A-Z a-z 0-9 _ -, not beginning with -"
KEY_RULE = (
    f"1 to {DOCUMENT_KEY_SIZE_BYTES_MAX} bytes of UTF-8 "
    "without control characters or '/', and not '.' or '..'"
)

_NAME = rf"[A-Za-z0-9_][A-Za-z0-9_-]{{0,{NAME_LENGTH_MAX - 1}}}"
_name_matches = re.compile(_NAME).fullmatch
match_table_id = re.compile(rf"({_NAME})@(0|[1-9][0-9]{{0,15}})").fullmatch
"""Matches only a well-formed table id. The groups are its name and its number."""
_key_forbids = re.compile("[\x00-\x1f/\x7f-\x9f\ud800-\udfff]").search


OWN_LEDGERS = frozenset(("$system", "$access", "$timestamps"))
"""Ledgers for the cluster's own keys, access control and timestamps. They are read-only for clients."""


def check_ledger_name(name: str) -> str:
    """Return `name` if it is a valid ledger name; raise InvalidName otherwise."""
    return name if name in OWN_LEDGERS else _check_name(name, "ledger")


def check_table_name(name: str) -> str:
    """Return `name` if it is a valid table name; raise InvalidName otherwise."""
    return name if _name_matches(name) else _check_name(name, "table")


def check_index_name(name: str) -> str:
    """Return `name` if it is a valid index name; raise InvalidName otherwise."""
    return _check_name(name, "index")


def check_document_key(key: str) -> str:
    """Return `key` if it is a valid document key; raise InvalidName otherwise."""
    if key.isascii() and key.isprintable() and 2 < len(key) <= DOCUMENT_KEY_SIZE_BYTES_MAX and "/" not in key:
        return key
    if not key:
        raise InvalidName("key", KEY_RULE, "is empty")
    # A character has at most 4 bytes, so short keys need not be encoded to check their size. Surrogates are
    # refused before that, because they cannot be encoded.
    bad = _key_forbids(key)
    if bad is not None:
        raise InvalidName("key", KEY_RULE, f"holds U+{ord(bad.group()):04X} at character {bad.start()}")
    if len(key) > DOCUMENT_KEY_SIZE_BYTES_MAX // 4:
        size_bytes = len(key.encode())
        if size_bytes > DOCUMENT_KEY_SIZE_BYTES_MAX:
            raise InvalidName("key", KEY_RULE, f"is {size_bytes} bytes")
    if key in (".", ".."):
        raise InvalidName("key", KEY_RULE, f"is {key!r}")
    return key


def check_document_keys(keys: Sequence[str]) -> None:
    """Raise InvalidName unless all `keys` are valid document keys."""
    # Most keys are printable ASCII, which can be checked quickly for all keys together.
    joined = "/".join(keys)
    lengths = [*map(len, keys)]
    if (
        joined.isascii()
        and joined.isprintable()
        and joined.count("/") == len(keys) - 1
        and min(lengths) > len("..")
        and max(lengths) <= DOCUMENT_KEY_SIZE_BYTES_MAX
    ):
        return
    for key in keys:
        check_document_key(key)


def make_table_id(name: str, number: int) -> str:
    """The id of the table `name` that block `number` created."""
    return f"{name}@{number}"


def is_table_id(table: str) -> bool:
    """Whether a table is given by id, not by name. The id is not validated."""
    return "@" in table


def is_id_of(table_id: str, name: str) -> bool:
    """Whether an id is that of a present or former table called `name`."""
    return table_id.startswith(f"{name}@")


def table_name(table: str) -> str:
    """The name of a table that is given by name or by id."""
    return table.partition("@")[0]


def as_stored(table: str) -> str:
    """The scope of a grant on a table's stored name, even if that name is also a label."""
    return f"{table_name(table)}@0"


def table_number(table_id: str) -> int:
    """The number of the block that created a table. Raises ValueError."""
    return int(table_id.rpartition("@")[2])


def split_table_id(table: str) -> tuple[str, str]:
    """Split "cars@1" into ("cars", "1"), and "cars" into ("cars", ""). The number is not validated."""
    return table.partition("@")[::2]


def _check_name(name: str, field: str) -> str:
    if _name_matches(name) is None:
        shown = ascii(name[: NAME_LENGTH_MAX + 1])
        raise InvalidName(field, NAME_RULE, f"{shown} ({len(name)} characters)")
    return name
