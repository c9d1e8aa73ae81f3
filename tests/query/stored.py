"""Runs statements on a real store as a node does, and records what they read."""

from __future__ import annotations

from types import SimpleNamespace
from typing import NamedTuple

from msgspec import msgpack
from msgspec.structs import replace

from node.query import execution
from node.query.messages import Rows, StatementRequest, Wants
from node.query.pages import CountEntries, Page, Reader
from node.service.statement_reads import StatementReads
from stele.query.syntax.declarations import parse_declaration
from storage.commands import Erase
from tests.query.test_transactions import _CALL, _done, _slice
from tests.storage.driver import LEDGER, committed


class Result(NamedTuple):
    answer: object
    """The rows and warnings, or the refusal."""
    documents: int
    is_counted: bool


async def _reached(ledger, time_us):
    """Every time of a driver is past."""


def run(driver, text, *parameters, seq=None, transaction=None, path="best", sender=_CALL, **options):
    """`path` is "best", "scan" for no index, or "documents" for no count of entries."""
    view = transaction.view if transaction else driver.store.view(LEDGER, seq)
    past = SimpleNamespace(reached=_reached)
    views = SimpleNamespace(reads=SimpleNamespace(slice=_slice), store=driver.store, past=past)
    reads, sent, pages = StatementReads(sender, views, view, transaction), [], []

    class Stored(Reader):
        def read(self, wanted):
            (wanted,) = msgpack.decode(msgpack.encode(Wants([wanted])), type=Wants).pages
            if path == "documents" and isinstance(wanted, CountEntries):
                return Page([])
            pages.append(_done(reads.page(wanted)))
            return pages[-1]

    read = Stored()
    with reads.tables() as tables:
        tables = [replace(each, indexes=()) for each in tables] if path == "scan" else tables
        ask = StatementRequest(text, [*parameters], tables, now=1, **options)
        try:
            sources = execution.sources_of(text, tables, "json", ask.postgres)
            former = execution.former_declarations(ask, sources, read)
            prepared = execution.prepare(text, tables, "json", ask.strict, ask.postgres, former)
            found = execution.execute(ask, prepared, tables, execution.codec_named("json"), read, sent.append)
        except execution.REFUSED as error:
            answer = execution.refusal_of(error, ask)
        else:
            lines = b"".join([each.lines for each in sent if isinstance(each, Rows)]) + found.lines
            answer = lines.splitlines(), found.warnings
    return Result(answer, sum(each.count for each in pages), any(each.total for each in pages))


def write(driver, *documents):
    """Commit (key, document) pairs to table `t`. None deletes."""
    operations = [
        driver.delete("t", key) if each is None else driver.put("t", key, each) for key, each in documents
    ]
    return driver.one(driver.transact(*operations))


def erase(driver, key, versions=None):
    return driver.one(
        Erase(LEDGER, "t", key, versions, "asked", driver.random_bytes(16), driver.tick(), "tester")
    )


def declare(driver, *fields):
    checked_seq = driver.store.view(LEDGER).seq
    committed(driver.one(driver.declare("t", parse_declaration(fields), checked_seq=checked_seq)))
