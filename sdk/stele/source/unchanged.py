"""Complete an update that leaves out unchanged TOAST values, without restoring erased ones."""

from __future__ import annotations

from typing import Any

import msgspec

from stele.client import Ledger, NotFound, Put
from stele.format.canonical import canonicalize
from stele.format.limits import DOCUMENT_SIZE_BYTES_MAX
from stele.rules.declaration import Field
from stele.rules.values import is_stored
from stele.source.pgoutput import UNCHANGED, Update
from stele.source.recorder import Block, Recorder
from stele.source.rows import COMMAS_MAX, Converter
from stele.source.tables import UNFIT

ERASED = {"erased": True}
UNKNOWN = {"unknown": True}


async def previous_document(recorder: Recorder, block: Block, table: str, key: str) -> dict[str, Any] | None:
    """The last content of a row: empty if the ledger lacks it, and None if it was erased."""
    write = recorder.uncommitted(table, key, block)
    if isinstance(write, Put) and isinstance(write.data, msgspec.Raw):
        return msgspec.json.decode(write.data, type=dict[str, Any])
    return {} if write else await _last_put(recorder.ledger, table, key)


async def _last_put(ledger: Ledger, table: str, key: str) -> dict[str, Any] | None:
    try:
        revisions = [each async for each in ledger.history(table, key, limit=1, verify=False)]
        if revisions and revisions[0].op == "put":
            return revisions[0].data
        revisions = [each async for each in ledger.history(table, key, limit=2, verify=False)]
    except NotFound:
        return {}
    return None if any(each.erased is not None for each in revisions) else {}


def completed(
    converter: Converter, update: Update, columns: dict[int, str], previous: dict[str, Any] | None
) -> bytes:
    """Build an update's document, taking omitted TOAST values from the `previous` document.

    `columns` maps the positions of the unchanged columns to their names.
    """
    texts, values, notes = [*update.new], {}, {}
    for at, column in columns.items():
        name, kind = converter.table.fields[column]
        note = _note(previous, name)
        if texts[at] is not UNCHANGED and note != ERASED:
            continue
        value, texts[at] = (previous or {}).get(name), None
        if note is not None or value is None:
            notes[name] = note or UNKNOWN
        elif kind.convert is None and isinstance(value, str):
            texts[at] = value
        elif kind.field.items is not None and _are_stored(kind.field.items, value):
            values[name] = value
        else:
            notes[name] = UNKNOWN
    row = converter.row(texts)
    if not (values or notes):
        return row.data
    notes |= row.document.get(UNFIT, {})
    data = canonicalize(row.document | values | ({UNFIT: notes} if notes else {}))
    if len(data) <= DOCUMENT_SIZE_BYTES_MAX and data.count(b",") <= COMMAS_MAX:
        return data
    data = canonicalize(row.document | {UNFIT: notes | dict.fromkeys(values, UNKNOWN)})
    return data if len(data) <= DOCUMENT_SIZE_BYTES_MAX else row.data


def _note(previous: dict[str, Any] | None, name: str) -> Any:
    """The marker, such as ERASED, that the previous document has instead of a value for `name`, or None.

    A missing field counts as erased if any field was erased, because the column may have been renamed.
    """
    if previous is None:
        return ERASED
    notes = previous.get(UNFIT, {})
    return ERASED if name not in previous and ERASED in notes.values() else notes.get(name)


def _are_stored(items: Field, value: object) -> bool:
    """Whether `value` is a list whose elements are null or in the stored form of `items`."""
    fits = is_stored(items)
    return isinstance(value, list) and all(each is None or fits(each) for each in value)
