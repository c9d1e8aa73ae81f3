"""Responses with documents and rows. Nodes write them from stored bytes."""

from __future__ import annotations

from typing import Annotated, Any

from msgspec import Meta

from stele.wire.members import VALUE, Always, Count, Data, Hex32, Omitted, ReadSeq, Response, Time

Signers = Annotated[
    tuple[str, ...], Meta(description="Verifier keys of the revision's signers, if it was signed.")
]
Types = Annotated[
    dict[str, Any],
    Meta(
        description='The texts that stand for a "decimal", "date" or "timestamp": objects by member name or '
        'array index, with these words as leaves. For an array, "*" is every element.'
    ),
]


class Document(Response, frozen=True, kw_only=True, weakref=True):
    """One revision of a document, written by block `seq`.

    Lists leave out `tx` and `signers`, the verifier keys of its signers. `proof` is set if requested.
    """

    key: str
    version: Count
    seq: Count
    read_seq: Always[ReadSeq] = -1
    tx: Always[Hex32 | None] = None
    at: Time
    data: Data
    signers: Signers = ()
    proof: Omitted[dict[str, Any] | None] = None


class TransactionDocument(Response, frozen=True):
    """A document as seen by a transaction. It has no `version` if the transaction itself wrote it."""

    key: str
    data: Data
    version: Omitted[Count | None] = None


class TransactionPage(Response, frozen=True):
    documents: list[TransactionDocument]
    next: Omitted[str | None] = None
    types: Omitted[Types | None] = None


class QueryRows(Response, frozen=True):
    """The rows of a statement.

    `read_seq` is the block that was read, or that the statement created. `reads` has the keys of the
    documents that were read, by table. `types` has a pair of row index and types (or null) wherever the types
    change from one row to the next. A query has `erased`: the number of erased documents in its tables as of
    the block read, regardless of the WHERE clause. In `history()`, each erased version counts. `notices` are
    warnings that a correct statement can get.
    """

    rows: Annotated[list[Any], Meta(extra_json_schema={"items": VALUE})]
    read_seq: ReadSeq
    reads: Omitted[dict[str, list[str]]] = {}
    types: Omitted[Types] = {}
    warnings: Omitted[tuple[str, ...]] = ()
    erased: Omitted[Count | None] = None
    notices: Omitted[tuple[str, ...]] = ()


class AnswerSignatures(Response, frozen=True):
    """One replica's signatures on the result of a query.

    `signatures` has the signature lines for `text`, and `tables` has those for the list of the tables read.
    `erased` is the number of erased documents that the replica counted in those tables.
    """

    text: str
    signatures: str
    erased: Count
    tables: str = ""
