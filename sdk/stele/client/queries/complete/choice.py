"""Choose how to verify a query: through provable indexes, or document by document."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from stele.client.errors import Invalid, NotProvable, SteleError
from stele.client.queries.complete.answering import Answering, NodeReadsLess, Unsettled
from stele.client.results.rows import Rows
from stele.complete.advice import CANNOT
from stele.complete.statement import outline_of
from stele.query.errors import QueryError

ByDocuments = Callable[[], Awaitable[Rows]]
"""Runs a query with a separate proof for each document that it reads, and returns the rows.

If the answer must be proved complete, it raises NotProvable instead of scanning.
"""


async def past_rows(by_documents: ByDocuments, *, complete: bool) -> Rows:
    """Run a query as of a past block or time through `by_documents`, which proves each document.

    Raises NotProvable if the result must be proved `complete` and that needs an index.
    """
    try:
        return await by_documents()
    except Invalid as error:
        if not (complete and _needs_index(error)):
            raise
        raise NotProvable(
            f"{CANNOT}: provable indexes have no past, so a query as of a block or time must state its "
            "keys. Save a receipt of the statement when a period closes",
            code="past",
        ) from error


async def current_rows(text: str, answering: Answering, by_documents: ByDocuments, *, complete: bool) -> Rows:
    """Run a query on the current state. Verify its rows by index proofs, or else document by document."""
    refusal: Exception | None = None
    try:
        if not outline_of(text).is_by_keys:
            return await answering.rows(may_scan=complete)
    except (NotProvable, Unsettled, NodeReadsLess, QueryError) as error:
        # The text does not show a primary key, so the documents' own proofs may still be complete.
        if answering.has_emitted or (complete and not isinstance(error, NotProvable)):
            raise _for_caller(error) from None
        refusal = error  # A node also reports a wrong statement, with a problem document.
    try:
        return await by_documents()
    except Invalid as error:
        if not _needs_index(error):
            raise
        too_much = error
    try:
        if refusal is not None and not isinstance(refusal, NodeReadsLess):
            raise refusal
        return await answering.rows()
    except NotProvable as error:
        if complete or too_much.problem is None:
            raise
        raise Invalid(f"{too_much}; {error}", problem=too_much.problem) from None
    except QueryError as error:
        raise Invalid(str(error)) from error


def _needs_index(error: Invalid) -> bool:
    return isinstance(error, NotProvable) or error.slug == "query-too-large"


def _for_caller(error: Exception) -> SteleError:
    return error if isinstance(error, SteleError) else Invalid(str(error))
