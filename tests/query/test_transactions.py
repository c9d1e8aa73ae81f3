"""Random transactions on a state machine, while others write, create indexes and drop them."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Coroutine, Iterable, Sequence
from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from node import limits
from node.ledger.transaction import Transaction
from node.query.codec import codec
from node.query.pages import Page
from node.query.reading import Tables
from node.service.statement_reads import StatementReads
from node.stamps import Stamps
from stele.format.canonical import canonicalize
from stele.format.errors import CanonicalError
from stele.query.errors import QueryError
from stele.query.plan.changes import Change
from stele.query.plan.statement import plan
from stele.query.syntax.schema import Table
from stele.query.values.answers import json_of
from stele.query.values.model import MISSING
from stele.query.values.order import order_key
from storage.commands import BuildIndex, CreateTable
from storage.outcomes import Committed
from storage.view import View
from tests.query import naive, random_queries
from tests.query.readers import ReaderOf
from tests.storage.index.replica import LEDGER, Replica

pytestmark = pytest.mark.system

Documents = dict[str, Any]


class Node(Replica):
    """A replica with the tables `a` and `b`."""

    def __init__(self, dice: Random) -> None:
        super().__init__(dice.randrange(1 << 32))
        self.tables: dict[str, Documents] = {"a": {}, "b": {}}
        for name in self.tables:
            self.apply(CreateTable(LEDGER, name, self._some(16), self.now, "tester", self._some(32)))

    def change_index(self, dice: Random) -> None:
        """Create an index, or drop it if it exists."""
        table, name = dice.choice("ab"), dice.choice(("i", "j"))
        if name in self.state.tables[table].indexes:
            self.apply(msgspec.structs.replace(self.drop_index(name), table=table))
            return
        fields = dice.sample(random_queries.INDEXED, dice.randint(1, 2))
        self.apply(msgspec.structs.replace(self.create_index(name, *fields), table=table))
        self.apply(BuildIndex(LEDGER, table, self.state.tables[table].indexes[name].number))

    def commit(self, transaction: Transaction, written: dict[str, Documents]) -> bool:
        command = replace(transaction.draft("tester", Stamps()), tx=self._some(16), at=self.now)
        (outcome,) = self.apply(command)
        if isinstance(outcome, Committed):
            for table, documents in written.items():
                self.tables[table] = _merged(self.tables[table], documents)
        return isinstance(outcome, Committed)


class Steps:
    """A transaction, and the answers that it has got."""

    def __init__(self, view: View, tables: dict[str, Documents]) -> None:
        self.transaction = Transaction(view)
        self.snapshot = tables
        self.written: dict[str, Documents] = {name: {} for name in tables}
        self.answers: list[tuple[str, Sequence[Any], Any]] = []

    @property
    def tables(self) -> dict[str, Documents]:
        return {name: _merged(each, self.written[name]) for name, each in self.snapshot.items()}

    def run(self, text: str, parameters: Sequence[Any]) -> Any:
        """The rows of a query, or the changes of a statement that writes, sorted. Raises QueryError."""
        reads = StatementReads(_CALL, _VIEWS, self.transaction.view, self.transaction)
        with reads.tables() as schema:
            return self._run(reads, schema, text, parameters)

    def _run(self, reads: StatementReads, schema: list[Table], text: str, parameters: Sequence[Any]) -> Any:
        found = plan(
            text, [each.name for each in schema], indexes={each.name: each.indexes for each in schema}
        )

        tables = Tables(schema, ReaderOf(lambda wanted: _done(reads.page(wanted))), _CODEC)
        if found.changes is None:
            rows = [json.loads(json_of(each)) for each in found.rows(tables, parameters)]
            self.answers.append((text, parameters, sorted(rows, key=order_key)))
        else:
            changes = _changes(found.changed(tables, parameters))
            for each in changes:
                self.write(*each)
            self.answers.append((text, parameters, sorted(changes, key=order_key)))
        return self.answers[-1][2]

    def write(self, table: str, key: str, document: Any) -> None:
        self.transaction.write(table, key, None if document is None else canonicalize(document))
        self.written[table][key] = document


@settings(max_examples=25, deadline=None)
@given(st.integers(0, 2**32).map(Random))
def test_transactions_are_serializable_whatever_the_indexes(dice: Random) -> None:
    with (
        patch("node.query.table_reader.QUERY_FIRST_PAGE_ROWS", 2),
        patch.object(limits, "QUERY_PAGE_ROWS", 3),
    ):
        node = Node(dice)
        for name in "ab":
            steps = Steps(node.view(), dict(node.tables))
            for key, document in random_queries.documents(dice).items():
                steps.write(name, key, document)
            node.commit(steps.transaction, steps.written)
        for _ in range(5):
            node.change_index(dice)
            steps = Steps(node.view(), dict(node.tables))
            for _ in range(3):
                _ask(steps, dice)
                if dice.randint(0, 1):
                    _write_others(node, dice)
            steps.write("a", "last", {"x": dice.randint(0, 2)})
            before, tables = node.view(), dict(node.tables)
            if node.commit(steps.transaction, steps.written):
                again = Steps(before, tables)
                for text, parameters, answer in steps.answers:
                    assert again.run(text, parameters) == answer, text


def _ask(steps: Steps, dice: Random) -> None:
    """Run a statement; compare its answer with the naive evaluator's."""
    queries, is_query = random_queries.Queries(dice), dice.randint(0, 3)
    text = queries.one()[0] if is_query else queries.change()
    indexed = [(name, each.fields[0]) for name in "ab" for each in steps.transaction.view.indexes(name)]
    if is_query > 1 and indexed:
        # Mostly a range of an index, so that not every write is a conflict.
        table, field = dice.choice(indexed)
        condition = f"t.{field} {dice.choice(('=', '=', '<', '>='))} {dice.randint(0, 2)}"
        text = f"SELECT VALUE t_key FROM {table} AS t BY t_key WHERE {condition}"  # noqa: S608
        if not dice.randint(0, 3):
            # It reads only one end of the index.
            text = f"SELECT VALUE {dice.choice(('MIN', 'MAX'))}(t.{field}) FROM {table} AS t"  # noqa: S608
    stored = [document for documents in steps.tables.values() for document in documents.values()]
    parameters = [random_queries.parameter(dice, stored) for _ in range(text.count("?"))]
    try:
        if is_query:
            expected = [json.loads(json_of(row)) for row in naive.answer(text, steps.tables, parameters)]
        else:
            expected = _changes(naive.changed(text, steps.tables, parameters))
    except (QueryError, CanonicalError):
        return
    assert steps.run(text, parameters) == sorted(expected, key=order_key), text


def _changes(found: Iterable[Change]) -> list[tuple[str, str, Any]]:
    """Tables, keys, and new documents as they are stored; None for a deletion. Raises CanonicalError."""
    return [
        (table, key or "", None if new is MISSING else json.loads(_CODEC.stored(new)))
        for table, key, new, *_ in found
    ]


def _write_others(node: Node, dice: Random) -> None:
    """Few documents and values, so that some writes concern an open transaction, and others do not."""
    steps = Steps(node.view(), dict(node.tables))
    for _ in range(dice.randint(1, 2)):
        x, y, z = (dice.randint(0, 2) for _ in range(3))
        document = {"x": x, "y": y, "z": {"x": z}} if dice.randint(0, 3) else None
        steps.write(dice.choice("ab"), dice.choice("abcdef"), document)
    node.commit(steps.transaction, steps.written)


def _merged(documents: Documents, written: Documents) -> Documents:
    found = documents | written
    return {key: found[key] for key in sorted(found) if found[key] is not None}


def _done(reading: Coroutine[Any, Any, Page]) -> Page:
    """The result of a coroutine that never waits."""
    try:
        reading.send(None)
    except StopIteration as end:
        page: Page = end.value
        return page
    raise RuntimeError("reading a page has waited")


@asynccontextmanager
async def _slice() -> AsyncIterator[None]:
    yield


_CODEC = codec("json")
_CALL: Any = SimpleNamespace(names=[LEDGER], principal=SimpleNamespace(may=lambda *_: True))
_VIEWS: Any = SimpleNamespace(reads=SimpleNamespace(slice=_slice))
