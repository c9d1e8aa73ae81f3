"""Runs cheap statements in the node's process, with the same code as the workers.

A run reads its pages from storage, and ends within one step of the event loop. Only a counter can make it
wait. The evaluator is synchronous, so the statement then begins again, with the pages that it has. A
statement that exceeds a cost limit moves to a worker with these pages. Its next runs go straight to a worker,
until one of them stays within the limits.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from time import thread_time
from typing import Any, Protocol

from msgspec import msgpack

from node.query.codec import CodecName
from node.query.cost_limits import (
    PAGES_MAX,
    READING_S_MAX,
    RUN_VALUES_MAX,
    TooCostly,
    ValueBudget,
    are_small,
    is_by_key,
)
from node.query.execution import REFUSED, Prepared, codec_named, execute, refusal_of, schemas_of
from node.query.messages import Answer, Lacks, Read, Refusal, Rows, StatementRequest
from node.query.node_plans import NodePlans
from node.query.pages import Page, Reader, SkipNumbers, TakeNumbers, Wanted
from node.query.reuse import Shared
from stele.query.syntax.schema import Table
from stele.query.values.model import Literals, Value
from stele.query.values.names import fold
from stele.rules.declaration import Declaration
from stele.rules.references import keys_of
from stele.rules.value_types import Types

_Counting = TakeNumbers | SkipNumbers


class Source(Protocol):
    """A statement's access to the node's storage (`StatementReads`)."""

    def read(self, wanted: Wanted) -> Page | None: ...

    async def page(self, wanted: Wanted) -> Page: ...


class MustWait(Exception):
    """A run needs numbers of a counter. It can begin again after `Attempt.fetch`."""

    def __init__(self, wanted: Wanted) -> None:
        self.wanted = wanted


class _ReadFailed(Exception):
    """Carries an error of storage past the evaluator, which could take it for an error of the statement."""

    def __init__(self, error: Exception) -> None:
        self.error = error


class InNode:
    """Runs the statements that workers have found cheap."""

    def __init__(self) -> None:
        self.plans = NodePlans()

    def attempt(self, ask: StatementRequest, source: Source) -> Attempt | None:
        """Prepare to run a statement in the node; None if it needs a worker."""
        if (admitted := self.plans.admitted(ask)) is None:
            return None
        tables = [each for each in ask.tables if fold(each.name) in admitted.names]
        if ask.postgres is not None and ask.writes_max:
            tables = with_linked(tables, ask.tables)
        prepared = self.plans.prepared(admitted, schemas_of(tables))
        return prepared and Attempt(admitted.general, prepared, tables, source)


def with_linked(named: Sequence[Table], tables: Sequence[Table]) -> list[Table]:
    """Add the tables linked to `named` by foreign keys, which a write in PostgreSQL's dialect checks."""
    names = {each.name for each in named}
    wanted = names | {link.table for each in named for link in keys_of(each)}
    return [
        each for each in tables if each.name in wanted or any(link.table in names for link in keys_of(each))
    ]


class Attempt(Reader):
    """An attempt to run one statement in the node's process, and its reader of storage.

    After `run`, `sent` has the messages that a worker would have sent before its result.
    """

    def __init__(self, general: Shared, prepared: Prepared, tables: Sequence[Table], source: Source) -> None:
        self.sent: list[Lacks | Rows | Read] = []
        self.is_by_key = is_by_key(prepared.plan)
        self._ask, self._restored = general.ask, general.restored
        self._prepared = prepared
        self._tables = tables
        self._source = source
        self._pages: list[tuple[Wanted, Page]] = []
        self._earlier: list[tuple[Wanted, Page]] = []
        """The pages of earlier runs that this run has not used. Random values can change its requests."""
        self._reading_s = 0.0

    def run(self) -> Answer | Refusal | None:
        """Run the statement; None if it exceeds a cost limit. Raises MustWait, and what the source raises."""
        self.sent, self._earlier = [], [*self._pages]
        values = _BoundedCodec(self._ask.codec)
        try:
            found = execute(self._ask, self._prepared, self._tables, values, self, self.sent.append)
            return self._restored(found)
        except (TooCostly, MemoryError, RecursionError):  # A worker has other limits.
            self._earlier = [*self._pages]
            return None
        except REFUSED as error:
            return self._restored(refusal_of(error, self._ask))
        except _ReadFailed as failed:
            cause = failed.error
        raise cause

    async def fetch(self, wanted: Wanted) -> None:
        """Read the page for which a run has to wait."""
        self._pages.append((wanted, await self._source.page(wanted)))

    async def page(self, wanted: Wanted) -> Page:
        """Read a page after the statement has moved to a worker, reusing the pages already read."""
        return self._again(wanted) or await self._source.page(wanted)

    def _again(self, wanted: Wanted) -> Page | None:
        for place, (asked, _) in enumerate(self._earlier):
            if asked == wanted:
                return self._earlier.pop(place)[1]
        return None

    def read(self, wanted: Wanted) -> Page:
        if (page := self._again(wanted)) is None:
            self._pages.append((wanted, page := self._stored(wanted)))
        if not are_small([each for _, each in self._pages], self._ask.codec):
            raise TooCostly
        return page

    def _stored(self, wanted: Wanted) -> Page:
        if len(self._pages) >= PAGES_MAX or self._reading_s > READING_S_MAX:
            raise TooCostly
        if isinstance(wanted, _Counting):
            raise MustWait(wanted)
        began_s = thread_time()
        try:
            page = self._source.read(wanted)
        except Exception as error:
            raise _ReadFailed(error) from None
        self._reading_s += thread_time() - began_s
        if page is None:
            raise TooCostly
        return page


class _BoundedCodec:
    """A codec that raises TooCostly once a statement has handled too much data for the event loop."""

    def __init__(self, codec: CodecName) -> None:
        self._allowance = ValueBudget(RUN_VALUES_MAX[codec])
        self._values = codec_named(codec)

    @property
    def literals(self) -> Literals | None:
        return self._values.literals

    def document(self, payload: bytes, declaration: Declaration | None = None) -> Value:
        value = self._values.document(payload, declaration)
        self._allowance.spend(value)
        return value

    def documents(self, payloads: Sequence[bytes], declaration: Declaration | None) -> Iterable[Value]:
        values = [*self._values.documents(payloads, declaration)]
        self._allowance.spend(values)
        return values

    def revision(
        self, payload: bytes, outlines: Mapping[int, str], declaration: Declaration | None = None
    ) -> Value:
        raise TooCostly

    def parameters(self, given: list[Any], types: Types = None) -> list[Value]:
        # A copy, as a worker gets: decoding may change it.
        found = self._values.parameters(given and msgpack.decode(msgpack.encode(given)), types)
        ValueBudget().spend(found)
        return found

    def row(self, value: Value) -> bytes:
        self._allowance.spend(value)
        return self._values.row(value)

    def stored(self, value: dict[str, Value], declaration: Declaration | None = None) -> bytes:
        self._allowance.spend(value)
        return self._values.stored(value, declaration)

    def hash(self, value: dict[str, Value], converted: bytes | None = None) -> bytes:
        return self._values.hash(value, converted)

    def new_key(self) -> str:
        return self._values.new_key()
