"""Avoid document key collisions after a table's primary key changes, until the table is resynchronized.

In that interval, a row's new key can equal the old key of another row. Such a row gets a provisional key.

If the stream still identifies rows by the former key's columns, as with `REPLICA IDENTITY FULL`, the source
uses the former key. Otherwise it uses the new key, and a delete may find no document.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from decimal import Decimal, InvalidOperation
from hashlib import sha256
from typing import Any, NamedTuple

from stele.source.pgoutput import UNCHANGED, Texts
from stele.source.rows import Converter

PROVISIONAL = "%provisional:"

Previous = Callable[[str], Awaitable[dict[str, Any] | None]]


class Rekeyed(NamedTuple):
    """Chooses document keys after a table's primary key has changed, while documents still have old keys.

    A document matches a row if both agree in `columns`. Unless `is_strict`, columns it lacks are ignored.
    """

    converter: Converter
    columns: tuple[str, ...]
    is_strict: bool

    async def key(self, texts: Texts, previous: Previous, own_key: str | None = None) -> str:
        """The row's document key, or a provisional key if another row's document already has that key.

        `own_key` is a key that this row already holds, and which therefore needs no collision check.
        """
        key = self.converter.key(texts)
        if key == own_key or not (document := await previous(key)):
            return key
        row = self.converter.row([None if each is UNCHANGED else each for each in texts]).document
        fields = {
            name: kind.field.type
            for column, (name, kind) in self.converter.table.fields.items()
            if column in self.columns
        }
        known = [name for name in fields if self.is_strict or name in document]
        if all(_is_same(str(document.get(name)), str(row[name]), fields[name]) for name in known):
            return key
        digest = sha256(ascii((key, [row[name] for name in fields])).encode()).hexdigest()
        return f"{PROVISIONAL}{self.converter.concealed(digest)}"


def _is_same(recorded: str, streamed: str, field_type: str) -> bool:
    """Whether two key values are equal, as texts or else as numbers.

    A bigint is stored as a string, and a migration may change a number's scale.
    """
    if recorded == streamed or field_type == "STRING":
        return recorded == streamed
    try:
        return Decimal(recorded) == Decimal(streamed)
    except InvalidOperation:
        return False
