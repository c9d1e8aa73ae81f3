"""Keep a load whose keys use the record number, {#}, from overwriting another file's documents. Pure.

Stele compares the file's first 2,000 records with the table's first 500 documents, and refuses the load if
one of those documents would change.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Any

import msgspec

from stele.client.bulk.lines import BulkLine, Line
from stele.client.bulk.target import BulkTarget
from stele.common.errors import InputError
from stele.load.columns import stored_document
from stele.rules.errors import ConstraintViolated

RECORDS_COMPARED = 2_000


def without_replacements(lines: Iterator[Line], target: BulkTarget, name: str) -> Iterator[Line]:
    """Yield the lines, after checking that they do not replace a document that `target` lists.

    Compares the first RECORDS_COMPARED lines, and raises InputError before it yields any. Equal documents
    pass, so that a load can be repeated.
    """
    held = dict(zip(target.keys, target.documents or (), strict=True))
    first = list(islice(lines, RECORDS_COMPARED))
    for number, line in enumerate(first, start=1):
        if (
            isinstance(line, BulkLine)
            and line.key in held
            and not _is_same(line.data, held[str(line.key)], target)
        ):
            raise InputError(
                f"{name}: record {number} would replace another document with the key {line.key!r}, because "
                "{#} begins at 1 in every file; add a text of its own to --key-template, as in 'april-{#}', "
                "or give --replace"
            )
    yield from first
    yield from lines


def _is_same(data: Any, held: dict[str, Any], target: BulkTarget) -> bool:
    new = msgspec.json.decode(data) if isinstance(data, msgspec.Raw) else data
    try:
        # A client may have read decimals and times as Python's types.
        return bool(new == (stored_document(target.declaration, held, None) if target.declaration else held))
    except (ConstraintViolated, ValueError):  # It was written before the declaration.
        return False
