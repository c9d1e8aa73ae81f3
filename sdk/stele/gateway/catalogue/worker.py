"""The process that runs catalogue queries in DuckDB.

It reads a request from each line of its input, and writes each reply after its length. An empty reply says
that it is ready.
"""

from __future__ import annotations

import json
import signal
import sys
from collections.abc import Iterable, Mapping
from typing import Any

import duckdb
import msgspec

from stele.common.piped_child import send
from stele.common.system import limit_memory
from stele.gateway.catalogue.derived import add_derived
from stele.gateway.catalogue.expressions import Names, Query
from stele.gateway.catalogue.messages import (
    NOT_SUPPORTED,
    Answer,
    CatalogueError,
    Column,
    Contents,
    Reply,
    Request,
)
from stele.gateway.catalogue.parsing import parsed
from stele.gateway.catalogue.queries import COLUMNS, Queries
from stele.gateway.catalogue.rows import Row, Rows
from stele.gateway.catalogue.system_types import NUMBERS, TYPES, stored_as
from stele.gateway.catalogue.values import UNKNOWN, quoted, text_form, unsupported
from stele.query.postgres import interval_styles

MEMORY_BYTES = 1 << 30
"""The memory limit of the process. DuckDB's own limit does not cover all that it allocates."""
RESULT_LENGTH_MAX = 32 << 20
"""The limit of characters in a query's result. Each value counts one extra character."""
_ORPHAN_TIMEOUT_S = 60
"""The worker exits if a query takes this long, in case the gateway has died and cannot kill it."""
_FETCH_ROWS = 2048
_CONFIG: dict[str, Any] = {
    "threads": 1,
    "memory_limit": "256MB",
    "temp_directory": "",
    "autoinstall_known_extensions": False,
    "autoload_known_extensions": False,
    "python_enable_replacements": False,
}
_TYPES_BY_OID = {each.oid: name for name, each in TYPES.items()}
_TEXTS = {"function": "text", "oid": "oid", "number": "int4", "text": "text"}
_DEFAULTS: Row = {"bool": False, "char": ""} | dict.fromkeys(NUMBERS, 0)


class Database:
    """The catalogue in `rows`. A relation is loaded when a query reads it, unless it is unchanged."""

    def __init__(self, rows: Rows) -> None:
        self.connection = duckdb.connect(":memory:", config=_CONFIG)
        self.connection.execute("SET enable_external_access = false; SET lock_configuration = true")
        self._loaded: dict[str, list[Row]] = {}
        self.show(rows)

    def show(self, rows: Rows) -> None:
        """Replace the catalogue, after a definition or for another connection."""
        self.rows = rows
        add_derived(rows)
        self._functions = {function for function, _, _ in rows.texts}
        self._used_functions: set[str] | None = None

    def answer(self, request: Request) -> Answer:
        """Translate the query, and describe or run it. Raises CatalogueError and DuckDB's errors."""
        given = [_parameter_type(each) for each in request.parameter_types]
        translation = Queries(self.rows, given, request.parameters or ())
        query = translation.query(parsed(request.statement), Names())
        if other := {kind for _, kind in query.columns} - TYPES.keys():
            raise unsupported(f"a result of the type {min(other)}")
        columns = [Column(name, kind, TYPES[kind].oid) for name, kind in query.columns]
        types = ["text" if each == UNKNOWN else each for each in translation.parameter_types]
        oids = [TYPES[each].oid for each in types]
        if request.parameters is None:
            return Answer(types, oids, columns)
        if len(request.parameters) != len(types):
            raise CatalogueError(
                "08P01", f"the query has {len(types)} parameters, not {len(request.parameters)}"
            )
        for name in translation.relations:
            self._load_relation(name)
        self._load_texts(query.sql)
        return Answer(types, oids, columns, self._fetch(query))

    def _load_relation(self, name: str) -> None:
        rows, columns = self.rows.of[name], COLUMNS[name]
        if self._loaded.get(name) != rows:
            is_system = name.startswith("pg_")
            defaults = {each: _DEFAULTS.get(kind) if is_system else None for each, kind in columns.items()}
            names = [f"c{place}" for place in range(len(columns))]
            self._load(name, columns, names, [defaults | each for each in rows])
        self._loaded[name] = rows

    def _load_texts(self, sql: str) -> None:
        """Load the results of the functions that a query names. All of them would take longer than it."""
        used = {each for each in self._functions if f"'{each.partition(' of ')[0]}" in sql}
        if self._used_functions is not None and used <= self._used_functions:
            return
        self._used_functions = used = used | (self._used_functions or set())
        rows = [
            {"function": function, "oid": oid, "number": number, "text": text}
            for (function, oid, number), text in self.rows.texts.items()
            if function in used
        ]
        self._load("texts", _TEXTS, _TEXTS, rows)

    def _load(self, name: str, columns: Mapping[str, str], names: Iterable[str], rows: list[Row]) -> None:
        shape = quoted(json.dumps([{column: stored_as(kind) for column, kind in columns.items()}]))
        data = quoted(msgspec.json.encode(rows).decode())
        self.connection.execute(
            f'CREATE OR REPLACE TABLE "{name}" ({", ".join(names)}) '
            f"AS SELECT unnest(from_json_strict({data}, {shape}), max_depth := 2)"
        )

    def _fetch(self, query: Query) -> list[list[str | None]]:
        result = self.connection.execute(query.sql)
        found: list[list[str | None]] = []
        length = 0
        while batch := result.fetchmany(_FETCH_ROWS):
            for row in batch:
                pairs = zip(row, query.columns, strict=True)
                found.append(
                    [None if each is None else text_form(self.rows, each, kind) for each, (_, kind) in pairs]
                )
                length += sum(len(each or "") + 1 for each in found[-1])
            if length > RESULT_LENGTH_MAX:
                raise CatalogueError(
                    "54000", f"a catalogue query returns at most {RESULT_LENGTH_MAX} characters"
                )
        return found


def _parameter_type(given: str | int | None) -> str:
    found = _TYPES_BY_OID.get(given) if isinstance(given, int) and given else given or UNKNOWN
    if not isinstance(found, str) or found not in TYPES:
        raise unsupported(f"a parameter of the type {given}")
    return found


class Worker:
    """Answers catalogue requests. Reuses its DuckDB database, which is slow to open."""

    def __init__(self) -> None:
        self._database: Database | None = None
        self._contents: Contents | None = None
        """The source of the database's rows, which themselves have labels in place of stored names."""

    def reply(self, request: Request) -> Reply:
        try:
            with interval_styles.planning_in(request.contents.settings.get("IntervalStyle", "postgres")):
                if self._database is None:
                    self._database = Database(Rows(request.contents))
                elif self._contents != request.contents:
                    self._database.show(Rows(request.contents))
            self._contents = request.contents
            return Reply(self._database.answer(request))
        except CatalogueError as error:
            return Reply(None, error.sqlstate, error.message, error.is_unparsable)
        except RecursionError:
            return Reply(None, "54001", "the catalogue query is nested too deeply")
        except (MemoryError, duckdb.OutOfMemoryException):
            self._database = None
            return Reply(None, "53200", "the catalogue query needs too much memory")
        except duckdb.Error as error:
            self._database = None  # An internal error leaves it unusable.
            message = f"the catalogue cannot run this query: {str(error).splitlines()[0]}"
            return Reply(None, NOT_SUPPORTED, message, isinstance(error, duckdb.ParserException))


def main() -> None:
    limit_memory(MEMORY_BYTES, data_only=True)
    worker = Worker()
    send(sys.stdout.buffer, b"")
    for line in sys.stdin.buffer:
        signal.alarm(_ORPHAN_TIMEOUT_S)
        send(sys.stdout.buffer, msgspec.json.encode(worker.reply(msgspec.json.decode(line, type=Request))))
        signal.alarm(0)


if __name__ == "__main__":
    main()
