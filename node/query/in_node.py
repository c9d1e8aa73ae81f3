"""Runs cheap statements in the node's process, with the same code as the workers.

Most pages are available without waiting. The evaluator is synchronous, so if a read must wait, the statement
is aborted and rerun once the page has arrived. A statement that exceeds a cost limit moves to a worker, with
the pages already read. Its next runs go straight to a worker, until one of them stays within the limits.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator, Mapping, Sequence
from types import coroutine
from typing import Any, cast

from msgspec import msgpack

from node.query.codec import CodecName
from node.query.cost_limits import RUN_VALUES_MAX, TooCostly, ValueBudget, are_small
from node.query.execution import REFUSED, Prepared, codec_named, execute, refusal_of, schemas_of
from node.query.lookup import LookupResult, ReadDocument, is_lookup, look_up
from node.query.messages import Answer, Lacks, Read, Refusal, Rows, StatementRequest
from node.query.node_plans import NodePlans
from node.query.reading import Page, Wanted
from stele.query.syntax.schema import Table
from stele.query.values.model import Literals, Value
from stele.query.values.names import fold
from stele.rules.declaration import Declaration
from stele.rules.references import keys_of
from stele.rules.value_types import Types

_LEFT_TO_GENERAL_PATH = (TooCostly, *REFUSED)

_ReadPage = Callable[[Wanted], Awaitable[Page]]


class InNode:
    """Runs the statements that workers have found cheap."""

    def __init__(self) -> None:
        self.plans = NodePlans()

    def attempt(self, ask: StatementRequest, read_page: _ReadPage) -> Attempt | None:
        """Prepare to run a statement in the node; None if it needs a worker."""
        if (admitted := self.plans.admitted(ask)) is None:
            return None
        tables = [each for each in ask.tables if fold(each.name) in admitted.names]
        if ask.postgres is not None and ask.writes_max:
            tables = with_linked(tables, ask.tables)
        prepared = self.plans.prepared(admitted, schemas_of(tables))
        return prepared and Attempt(admitted.ask, prepared, tables, read_page)

    def look_up(
        self, ask: StatementRequest, named: Callable[[frozenset[str]], tuple[Table, ...]], read: ReadDocument
    ) -> LookupResult | None:
        """Run a SELECT by key at once; None if it needs the general path. Raises what `read` raises.

        `named` maps case-folded table names to the schemas that the client may access, without statistics.
        """
        if ask.describes or ask.as_of_us is not None or (admitted := self.plans.admitted(ask)) is None:
            return None
        tables = named(admitted.names)
        prepared = self.plans.prepared(admitted, tables)
        if prepared is None or not is_lookup(prepared.plan):
            return None
        try:
            return look_up(admitted.ask, prepared, tables, _BoundedCodec(ask.codec), read)
        except _LEFT_TO_GENERAL_PATH:
            return None


def with_linked(named: Sequence[Table], tables: Sequence[Table]) -> list[Table]:
    """Add the tables linked to `named` by foreign keys, which a write in PostgreSQL's dialect checks."""
    names = {each.name for each in named}
    wanted = names | {link.table for each in named for link in keys_of(each)}
    return [
        each for each in tables if each.name in wanted or any(link.table in names for link in keys_of(each))
    ]


class _Interrupted(Exception):
    """A page read has to wait, or has failed. Awaiting `rest` returns the page or raises the error."""

    def __init__(self, wanted: Wanted, rest: Awaitable[Page]) -> None:
        self.wanted = wanted
        self.rest = rest


@coroutine
def _resumed(steps: Generator[Any, None, Page], awaited: Any) -> Generator[Any, None, Page]:
    """Continue a coroutine that has begun and waits for `awaited`, as `await` would."""
    try:
        while True:
            try:
                yield awaited
            except BaseException as error:  # Such as a cancellation, which the coroutine must see.
                awaited = steps.throw(error)
            else:
                return (yield from steps)
    except StopIteration as end:
        return cast(Page, end.value)


async def _raised(error: Exception) -> Page:
    raise error


class Attempt:
    """An attempt to run one statement in the node's process.

    After `run`, `sent` has the messages that a worker would have sent before its result.
    """

    def __init__(
        self, ask: StatementRequest, prepared: Prepared, tables: Sequence[Table], read_page: _ReadPage
    ) -> None:
        self.sent: list[Lacks | Rows | Read] = []
        self._ask = ask
        self._prepared = prepared
        self._tables = tables
        self._read_page = read_page
        self._values = _BoundedCodec(ask.codec)
        self._read: list[tuple[Wanted, Page]] = []
        self._replayed = 0

    async def run(self) -> Answer | Refusal | None:
        """Run the statement. Returns None if it exceeds a cost limit. Errors of page reads propagate."""
        while True:
            try:
                return self._run()
            except TooCostly:
                return None
            except _Interrupted as interrupted:
                wanted, rest = interrupted.wanted, interrupted.rest
            self._read.append((wanted, await rest))

    async def page(self, wanted: Wanted) -> Page:
        """Read a page after the statement has moved to a worker, reusing the pages already read."""
        if self._read and self._read[0][0] == wanted:
            return self._read.pop(0)[1]
        return await self._read_page(wanted)

    def _run(self) -> Answer | Refusal:
        self.sent, self._replayed = [], 0
        self._values.allowance = ValueBudget(RUN_VALUES_MAX[self._ask.codec])
        try:
            return execute(
                self._ask, self._prepared, self._tables, self._values, self._replay, self.sent.append
            )
        except (MemoryError, RecursionError) as error:
            raise TooCostly from error  # A worker has other limits.
        except REFUSED as error:
            return refusal_of(error, self._ask)

    def _replay(self, wanted: Sequence[Wanted]) -> Sequence[Page]:
        if self._replayed == len(self._read):
            self._read.append((wanted[0], self._at_once(wanted[0])))
        asked, page = self._read[self._replayed]
        if asked != wanted[0] or not are_small([each for _, each in self._read], self._ask.codec):
            raise TooCostly
        self._replayed += 1
        return [page]

    def _at_once(self, wanted: Wanted) -> Page:
        """Read a page without waiting. Raises _Interrupted."""
        steps = self._read_page(wanted).__await__()
        try:
            awaited = next(steps)
        except StopIteration as end:
            return cast(Page, end.value)
        except Exception as error:  # A read error must not be reported as the statement's error.
            raise _Interrupted(wanted, _raised(error)) from None
        raise _Interrupted(wanted, _resumed(steps, awaited))


class _BoundedCodec:
    """A codec that raises TooCostly once a statement has handled too much data for the event loop."""

    def __init__(self, codec: CodecName) -> None:
        self.allowance = ValueBudget(RUN_VALUES_MAX[codec])
        self._values = codec_named(codec)
        self._parameters: list[Value] | None = None

    @property
    def literals(self) -> Literals | None:
        return self._values.literals

    def document(self, payload: bytes, declaration: Declaration | None = None) -> Value:
        value = self._values.document(payload, declaration)
        self.allowance.spend(value)
        return value

    def revision(
        self, payload: bytes, outlines: Mapping[int, str], declaration: Declaration | None = None
    ) -> Value:
        raise TooCostly

    def parameters(self, given: list[Any], types: Types = None) -> list[Value]:
        if self._parameters is None:
            # A copy, as a worker gets: decoding may change it.
            self._parameters = self._values.parameters(msgpack.decode(msgpack.encode(given)), types)
            ValueBudget().spend(self._parameters)
        return self._parameters

    def row(self, value: Value) -> bytes:
        self.allowance.spend(value)
        return self._values.row(value)

    def stored(self, value: dict[str, Value], declaration: Declaration | None = None) -> bytes:
        self.allowance.spend(value)
        return self._values.stored(value, declaration)

    def hash(self, value: dict[str, Value], converted: bytes | None = None) -> bytes:
        return self._values.hash(value, converted)

    def new_key(self) -> str:
        return self._values.new_key()
