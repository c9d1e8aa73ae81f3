"""What the gateway and its catalogue worker send each other."""

from __future__ import annotations

from msgspec import Struct

from stele.wire.ledgers import TableInfo

NOT_SUPPORTED = "0A000"


class CatalogueError(Exception):
    """A catalogue query failed or was refused."""

    def __init__(self, sqlstate: str, message: str, *, is_unparsable: bool = False) -> None:
        super().__init__(message)
        self.sqlstate, self.message, self.is_unparsable = sqlstate, message, is_unparsable


class Column(Struct, frozen=True):
    """A result column. `type` is a name in pg_type.

    Some types, such as oid, name, char and int2vector, occur only in catalogue queries.
    """

    name: str
    type: str
    oid: int
    modifier: int = -1


class Answer(Struct, frozen=True):
    """A catalogue query's result, in PostgreSQL's text format. A described query has no rows."""

    parameters: list[str]
    parameter_oids: list[int]
    columns: list[Column]
    rows: list[list[str | None]] = []


class Contents(Struct, frozen=True):
    """Everything that one connection's catalogue shows. `tables` are those that the principal may read."""

    database: str
    user: str
    settings: dict[str, str]
    tables: list[TableInfo]
    schemas: tuple[str, ...] = ("public",)
    """The schemas in search_path that exist."""
    writable: frozenset[str] = frozenset()
    """The names of the tables that the logged-in user may write to."""
    may_define: bool = False


class Request(Struct, frozen=True):
    """A query for the worker. If `parameters` is None, the query is only described."""

    contents: Contents
    statement: str
    parameter_types: list[str | int | None]
    parameters: list[str | None] | None


class Reply(Struct, frozen=True):
    answer: Answer | None = None
    sqlstate: str = ""
    message: str = ""
    is_unparsable: bool = False
