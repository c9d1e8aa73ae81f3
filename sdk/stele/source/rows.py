"""Convert PostgreSQL's rows from text format to ledger keys and documents.

The results are stored in journals, so their format must stay compatible.
"""

from __future__ import annotations

import hmac
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from hashlib import sha256
from typing import Any, NamedTuple

import msgspec

from stele.common.errors import InputError
from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError
from stele.format.limits import DOCUMENT_KEY_SIZE_BYTES_MAX, DOCUMENT_SIZE_BYTES_MAX
from stele.rules.keys import derived_key
from stele.rules.values import Unfit
from stele.source.pgoutput import UNCHANGED, Column, Texts
from stele.source.tables import UNFIT, Table, UnfitTable

COMMAS_MAX = 300_000
"""The limit of commas in one transaction's documents for declared tables.

Nodes estimate the number of values by counting commas, including those in strings.
"""


class ValueMissing(InputError):
    """The stream left out a value of a row, because the table's replica identity is not FULL."""

    code = "value-missing"


class Row(NamedTuple):
    """A document in its stored form. `data` is its canonical JSON."""

    key: str
    document: dict[str, Any]
    data: bytes


class Converter:
    """Converts one table's rows to keys and documents. Raises UnfitTable.

    `columns` describes the input rows, and defaults to the table's. With a `key_secret`, keys are HMACs.
    """

    def __init__(
        self, table: Table, columns: Sequence[Column] | None = None, key_secret: bytes | None = None
    ) -> None:
        table.check_key()
        self.table = table
        self._key_secret = key_secret
        places = {each.name: place for place, each in enumerate(columns or table.columns)}
        if missing := table.fields.keys() - places.keys():
            raise UnfitTable(f"the rows of table {table.schema}.{table.name} lack the column {min(missing)}")
        self._places = {name: places[column] for column, (name, _) in table.fields.items()}
        self._conversions = [(name, kind.convert) for name, kind in table.fields.values() if kind.convert]
        kinds = [(places[column], table.fields[column][1]) for column in table.key]
        self._key = [
            (place, kind.convert if kind.field.type in ("BOOL", "DECIMAL", "TIMESTAMP") else None)
            for place, kind in kinds
        ]

    def with_key(self, key: tuple[str, ...]) -> Converter:
        """A converter for copied rows, with other columns as the key."""
        return Converter(replace(self.table, key=key), None, self._key_secret)

    def key(self, texts: Texts) -> str:
        """The key of a row, of which only the key's columns are needed. Raises ValueMissing."""
        if self.table.is_insert_only:
            return self._digest(texts)
        values = []
        for place, convert in self._key:
            value = texts[place]
            if value is None or value is UNCHANGED:
                raise self._missing()
            if convert is not None:
                with suppress(Unfit):
                    value = convert(value)
            values.append(value)
        return self.concealed(derived_key(values))

    def concealed(self, key: str) -> str:
        """The stored form of a key: a hash if there is a key secret, or if the key is too long."""
        if self._key_secret is not None:
            return hmac.digest(self._key_secret, key.encode(), "sha256").hex()
        if len(encoded := key.encode()) > DOCUMENT_KEY_SIZE_BYTES_MAX:
            return f"%sha256:{sha256(encoded).hexdigest()}"  # No derived key has "%s".
        return key

    def _digest(self, texts: Texts) -> str:
        data = msgspec.json.encode([_hex(texts[place]) for place, _ in self._key])
        return hmac.digest(self._key_secret or b"", data, "sha256")[:16].hex()

    def row(self, texts: Texts) -> Row:
        """Convert a whole row. Raises ValueMissing."""
        document: dict[str, Any] = {name: texts[place] for name, place in self._places.items()}
        if UNCHANGED in texts and UNCHANGED in document.values():
            raise self._missing()
        for name, convert in self._conversions:
            if (text := document[name]) is not None:
                try:
                    document[name] = convert(text)
                except Unfit:
                    _set_aside(document, name, text)
        try:
            data = canonicalize(document)
        except CanonicalError:
            data = self._without_undecodable(document, texts)
        if len(data) > COMMAS_MAX:
            data = self._without_largest(document, texts, data)
        return Row(self.key(texts), document, data)

    def _without_undecodable(self, document: dict[str, Any], texts: Texts) -> bytes:
        for name, place in self._places.items():
            try:
                (texts[place] or "").encode()
            except UnicodeEncodeError:
                original = (texts[place] or "").encode(self.table.encoding, "surrogateescape")
                _set_aside(document, name, {"hex": original.hex()})
        return canonicalize(document)

    def _without_largest(self, document: dict[str, Any], texts: Texts, data: bytes) -> bytes:
        """Replace values with their hashes, the largest first, until the document fits."""
        size_bytes, commas = len(data), data.count(b",")
        if size_bytes <= DOCUMENT_SIZE_BYTES_MAX and commas <= COMMAS_MAX:
            return data
        aside = document.get(UNFIT, {})
        parts = {name: canonicalize({name: aside.get(name, document[name])}) for name in self._places}
        for name in sorted(parts, key=lambda each: (-len(parts[each]), each)):
            own_commas = parts[name].count(b",")
            if size_bytes <= DOCUMENT_SIZE_BYTES_MAX and not own_commas:
                continue
            text = (texts[self._places[name]] or "").encode(errors="surrogateescape")
            _set_aside(document, name, {"sha256": sha256(text).hexdigest(), "size_bytes": len(text)})
            size_bytes, commas = size_bytes - len(parts[name]), commas - own_commas
            if size_bytes <= DOCUMENT_SIZE_BYTES_MAX and commas <= COMMAS_MAX:
                data = canonicalize(document)
                size_bytes, commas = len(data), data.count(b",")
                if size_bytes <= DOCUMENT_SIZE_BYTES_MAX and commas <= COMMAS_MAX:
                    return data
        raise AssertionError("the hashes of PostgreSQL's 1,600 columns fit in a document")

    def _missing(self) -> ValueMissing:
        return ValueMissing(
            f"a change lacks a value: run ALTER TABLE {self.table.sql_name} REPLICA IDENTITY FULL, "
            "then `stele source reconcile`"
        )


def _hex(text: str | None) -> str | None:
    return text and text.encode(errors="surrogateescape").hex()


def _set_aside(document: dict[str, Any], name: str, value: object) -> None:
    document[name] = None
    document.setdefault(UNFIT, {})[name] = value
