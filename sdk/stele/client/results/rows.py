"""Results of reads: rows and documents with exact values, and warnings."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Any, TypeVar

import msgspec
from msgspec import UNSET

from stele.client.callers import warn_caller
from stele.client.models import Document, QueryRows, Revision, TransactionDocument
from stele.client.transport.response import Answer
from stele.rules.value_types import Types, with_types
from stele.wire.notices import is_notice
from stele.wire.numbers import decode_exactly as decode_exactly
from stele.wire.numbers import exact_number as exact_number
from stele.wire.numbers import may_have_long_numbers as may_have_long_numbers

Read = TypeVar("Read", Document, Revision, TransactionDocument)


class QueryWarning(UserWarning):
    """A query names a field that no document has, or needs attention such as an index."""


class QueryNotice(UserWarning):
    """A warning about a call that may be correct, as when IF NOT EXISTS finds a table with other fields."""


class Rows(list[Any]):
    """The rows of a statement. Its `warnings` are also issued as QueryWarning or QueryNotice.

    `complete`: the client has proved that the answer lacks no document as of block `read_seq`. `erased` is
    the number of erased documents, which no answer includes, in the tables that a query reads; None for a
    write, and if the node is too old to say. `erased_proved`: provable indexes prove that number.
    `read_seq` is None if it is unknown. `cosigned_by` names the replicas that signed a cosigned answer,
    of the policy's `replicas`.
    """

    warnings: tuple[str, ...] = ()
    complete: bool = False
    erased: int | None = None
    erased_proved: bool = False
    read_seq: int | None = None
    cosigned_by: tuple[str, ...] = ()
    replicas: int = 0

    @classmethod
    def __get_pydantic_core_schema__(cls, source: object, handler: Any) -> Any:
        from pydantic import SkipValidation

        # Validation would copy the list without its attributes.
        return handler.generate_schema(Annotated[list[Any], SkipValidation])


class _Typed(msgspec.Struct):
    types: Any = None


class _TypedRevision(msgspec.Struct):
    types: Any = UNSET


class _TypedHistory(_Typed):
    revisions: list[_TypedRevision] = []


def revision_types_in(answer: Answer) -> list[Types]:
    """The types of each revision in a page of a history."""
    page = answer.decode(_TypedHistory)
    return [page.types if each.types is UNSET else each.types for each in page.revisions]


def types_in(answer: Answer) -> Types:
    """Return a response's `types`, which mark the document's decimals, dates and times; None if absent."""
    return answer.decode(_Typed).types if b'"types"' in answer.body else None


def typed_document(read: Read, types: Types) -> Read:
    """A document with Decimal, date and datetime in its `data`."""
    return read if types is None else msgspec.structs.replace(read, data=with_types(read.data, types))


def rows_with(rows: Iterable[Any], texts: Iterable[str]) -> Rows:
    """Build a Rows with the warnings `texts`, and issue them."""
    found = Rows(rows)
    found.warnings = tuple(texts)
    warn(found.warnings)
    return found


def warn(texts: Iterable[str]) -> None:
    for text in texts:
        warn_caller(text, QueryNotice if is_notice(text) else QueryWarning)


def notify(text: str) -> None:
    warn_caller(text, QueryNotice)


def rows_of(answer: QueryRows, *, typed: bool) -> Rows:
    """Return a response's rows. `typed`: convert values to Decimal, date and datetime by `answer.types`."""
    rows = answer.rows
    if typed and answer.types:
        types: Types = None
        for place, row in enumerate(rows):
            types = answer.types.get(str(place), types)
            rows[place] = with_types(row, types)
    found = rows_with(rows, answer.warnings + answer.notices)
    found.read_seq, found.erased = answer.read_seq, answer.erased
    return found
