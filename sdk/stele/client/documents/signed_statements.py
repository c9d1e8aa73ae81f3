"""Statements that write, evaluated by the client: it signs only what it has computed itself."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import fields
from functools import partial
from types import MappingProxyType
from typing import Any, NamedTuple, TypeVar

import msgspec

from stele.client.errors import Invalid, Problem, error_of
from stele.client.limits import PAGE_SIZE_MAX
from stele.client.models import Delete, Operation, Put
from stele.client.queries.evaluation import document_value, parameter_values, result_row
from stele.complete.needed_tables import needed_tables
from stele.format.errors import CanonicalError, InvalidName
from stele.format.names import check_table_name
from stele.format.times import format_time
from stele.query.errors import QueryError
from stele.query.execute.run import Documents, RunContext, Table
from stele.query.plan.statement import plan
from stele.query.syntax.parser import parse
from stele.query.syntax.tree import Name, Node, Source, names_in
from stele.query.values.answers import document_of
from stele.query.values.documents import read
from stele.query.values.model import MISSING, Value
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Declaration
from stele.rules.errors import ConstraintViolated

T = TypeVar("T")
Read = tuple[str, dict[str, Any]]
"""Key and content of a document."""

Get = Callable[[str, str], Awaitable[Read | None]]
Page = Callable[[str, str], Awaitable[list[Read]]]
"""`page(table, after_key)` reads the next documents. A page shorter than PAGE_SIZE_MAX is the last."""

ID_SIZE_BYTES = 16


class Evaluated(NamedTuple):
    """The result of evaluating a statement in the client. `writes` has (operation, result row) pairs.

    A node can reproduce these writes from the statement, the evaluation time `now`, and `new_keys`: the keys
    generated for documents that were inserted without a key, in order.
    """

    writes: list[tuple[Operation, Any]]
    now: str
    new_keys: list[str]


def tables_named(statement: str, shown: Iterable[str]) -> set[str]:
    """The names in a statement that may refer to tables.

    These are the plain names in FROM, and those of tables that the server has `shown`. Raises Invalid.
    """

    def sources(node: object) -> Iterator[str]:
        if isinstance(node, Source) and isinstance(node.expression, Name):
            yield node.expression.text
        if isinstance(node, Node):
            node = tuple([getattr(node, each.name) for each in fields(node)])
        if isinstance(node, tuple):
            for each in node:
                yield from sources(each)

    tree = _parsed(statement)
    return {name for name in sources(tree) if _is_table_name(name)} | _names(tree).intersection(shown)


def _names(tree: Node) -> set[str]:
    return {each.text for each in names_in(tree)}


def _is_table_name(text: str) -> bool:
    try:
        return bool(check_table_name(text))
    except InvalidName:
        return False


def _parsed(statement: str) -> Node:
    try:
        return parse(statement).tree
    except QueryError as error:
        raise Invalid(str(error)) from error


def _stored(value: Value, declaration: Declaration | None, table: str, key: str | None) -> bytes:
    """Encode a value as a document in its table's stored form.

    Raises CanonicalError, and ConstraintViolation as a node would.
    """
    try:
        return document_of(value, declaration)
    except ConstraintViolated as error:
        detail = str(error.within(table, key))
        kind = "urn:stele:problem:constraint-violation"
        raise error_of(
            Problem(kind, status=422, detail=detail, field=error.field, rule=error.rule)
        ) from error


async def operations_of(
    statement: str,
    parameters: Sequence[object],
    tables: Sequence[str],
    get: Get,
    page: Page,
    declarations: Mapping[str, Declaration | None] = MappingProxyType({}),
    *,
    typed: bool = True,
    taken_keys: Callable[[str], Container[str]] = lambda table: (),
) -> Evaluated:
    """Evaluate an INSERT, UPDATE or DELETE.

    `tables` are the table names that the server lists; `get` and `page` read the documents. The statement
    must name tables exactly: a server that hides `cars` could otherwise have a change of `Cars` signed.
    `taken_keys(table)` has the keys that `get` has so far found to be erased and not reusable.

    Raises Invalid, and the errors of reading.
    """
    loop = asyncio.get_running_loop()

    def wait(reading: Awaitable[T]) -> T:
        async def read() -> T:
            return await reading

        return asyncio.run_coroutine_threadsafe(read(), loop).result()

    def one(table: str, key: str) -> Documents:
        found = wait(get(table, key))
        return () if found is None else ((key, document_value(found[1], declarations.get(table))),)

    def as_stored(table: str, key: str | None, value: Value) -> Value:
        declaration = declarations.get(table)
        return value if declaration is None else read(_stored(value, declaration, table, key), declaration)

    def all_of(table: str) -> Iterator[tuple[str, object]]:
        after = ""
        while True:
            found = wait(page(table, after))
            yield from [(key, document_value(data, declarations.get(table))) for key, data in found]
            if len(found) < PAGE_SIZE_MAX:
                return
            after = found[-1][0]

    now_us = time.time_ns() // 1_000

    def evaluate() -> Evaluated:
        if parse(statement).past_tables:
            raise Invalid(
                "a signed statement reads only the present: query AS OF, history(), _ql_committed_… and "
                "information_schema before, and pass the results as parameters"
            )
        needed = needed_tables(statement, tables)
        readable = {name: Table(partial(all_of, name), partial(one, name)) for name in needed}
        for name, each in readable.items():
            each.taken_keys = taken_keys(name)
        prepared = plan(statement, readable, declarations=declarations)
        prepared.check_parameters(len(parameters))
        made, unnamed = list[tuple[Operation, Any]](), list[tuple[bytes, str]]()
        given = parameter_values(parameters)
        context = RunContext(now=Timestamp.at(now_us))
        context.as_stored = as_stored
        for table, given_key, value, returned, _ in prepared.changed(readable, given, context):
            key = secrets.token_hex(ID_SIZE_BYTES) if given_key is None else given_key
            row = result_row(returned[0], typed=typed) if returned else {"documentId": key}
            if value is MISSING:
                made.append((Delete(table, key), row))
            else:
                document = _stored(value, declarations.get(table), table, given_key)
                made.append((Put(table, key, msgspec.Raw(document)), row))
                if given_key is None:
                    unnamed.append((document, key))
        return Evaluated(made, format_time(now_us), [key for _, key in sorted(unnamed)])

    try:
        # In a thread: evaluation is slow, and blocks while documents are read.
        return await asyncio.to_thread(evaluate)
    except (QueryError, CanonicalError) as error:
        raise Invalid(str(error)) from error
