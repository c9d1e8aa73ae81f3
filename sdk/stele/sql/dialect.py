"""The SQLAlchemy dialect for URLs such as `stele://127.0.0.1:7400/books`, with reflection."""

from __future__ import annotations

import ssl
import sys
from importlib import import_module
from typing import Any, cast

from sqlalchemy import URL, Connection, Engine, event, exc, types
from sqlalchemy.engine import interfaces, reflection
from sqlalchemy.engine.default import DefaultDialect, DefaultExecutionContext
from sqlalchemy.schema import CreateIndex, CreateTable, DropTable
from sqlalchemy.sql import functions
from sqlalchemy.util import asbool

import stele.sql
from stele.rules.declaration import Declaration, Field, fields_on, quoted
from stele.rules.references import AnyKey, keys_of
from stele.rules.sql import ForeignKey
from stele.sql.compiler import DefinitionCompiler, Preparer, StatementCompiler, TypeCompiler
from stele.sql.dialect_errors import with_both_classes
from stele.sql.dialect_types import ADAPTED, DateTime, DeclaredDecimal
from stele.wire.ledgers import TableInfo

PORT_DEFAULT = 7400

_OPTIONS = ("host", "tls", "ca_file", "timeout_s", "query_timeout_s", "only_these")
_TYPES: dict[str, types.TypeEngine[Any]] = {
    "STRING": types.String(),
    "INT": types.BigInteger(),
    "FLOAT": types.Double(),
    "BOOL": types.Boolean(),
    "DATE": types.Date(),
    "TIMESTAMP": types.TIMESTAMP(timezone=True),
}


class _Execution(DefaultExecutionContext):
    def create_cursor(self) -> interfaces.DBAPICursor:
        self._begins_implicitly = not self.root_connection.in_transaction()
        return super().create_cursor()

    def pre_exec(self) -> None:
        # Count the rows of all parts of a large INSERT, not only of the last.
        self.execution_options = self.execution_options.union({"preserve_rowcount": True})
        connection = _driver_of(self.root_connection)
        if self.compiled is not None and isinstance(self.compiled.statement, DropTable):
            connection.begin()  # pandas replaces a table within the caller's transaction.
        elif self._begins_implicitly:
            connection._is_begun = False  # A program that has begun no transaction may never commit.


def _options_of(key: AnyKey) -> dict[str, Any]:
    """The actions and the deferral of a foreign key, without those that are the default."""
    if not isinstance(key, ForeignKey):
        return {}
    actions = {"ondelete": key.on_delete, "onupdate": key.on_update}
    found: dict[str, Any] = {name: each.upper() for name, each in actions.items() if each != "no action"}
    if key.deferrable:
        found |= {"deferrable": True, "initially": "DEFERRED" if key.deferred else "IMMEDIATE"}
    return found


class SteleDialect(DefaultDialect):
    name = "stele"
    driver = "stele"
    statement_compiler = StatementCompiler
    ddl_compiler = DefinitionCompiler
    type_compiler_cls = TypeCompiler
    execution_ctx_cls = _Execution
    preparer = Preparer
    colspecs = ADAPTED
    default_paramstyle = "qmark"
    max_identifier_length = 128

    supports_statement_cache = True
    supports_native_boolean = True
    supports_native_decimal = True
    supports_multivalues_insert = True
    supports_empty_insert = False
    insert_returning = update_returning = delete_returning = True
    use_insertmanyvalues = use_insertmanyvalues_wo_returning = True
    postfetch_lastrowid = False
    div_is_floordiv = False

    @classmethod
    def import_dbapi(cls) -> Any:
        return stele.sql

    def type_descriptor(self, typeobj: types.TypeEngine[Any]) -> types.TypeEngine[Any]:
        """Adapt a type. `now()` gets a time zone, as in PostgreSQL; SQLAlchemy gives it none."""
        if typeobj is functions.now.type or typeobj is functions.current_timestamp.type:
            return DateTime(timezone=True)
        return types.adapt_type(typeobj, self.colspecs)

    def create_connect_args(self, url: URL) -> interfaces.ConnectArgsType:
        given = url.normalized_query
        if unknown := sorted(given.keys() - _OPTIONS):
            raise exc.ArgumentError(f"unknown URL option {unknown[0]!r}; use one of {', '.join(_OPTIONS)}")
        if not url.host or not url.database or (url.username and not url.password):
            raise exc.ArgumentError(
                "the URL must be stele://host:port/ledger, or stele://:token@host:port/ledger"
            )
        last = {name: values[-1] for name, values in given.items()}
        options: dict[str, Any] = {"token": url.password, "only_these": asbool(last.get("only_these", False))}
        options |= {name: float(last[name]) for name in ("timeout_s", "query_timeout_s") if name in last}
        if "ca_file" in last:
            options["tls"] = ssl.create_default_context(cafile=last["ca_file"])
        scheme = "https" if asbool(last.get("tls", "ca_file" in last)) else "http"
        host = f"[{url.host}]" if ":" in url.host else url.host
        hosts = [f"{host}:{url.port or PORT_DEFAULT}", *given.get("host", ())]
        return [",".join(f"{scheme}://{each}" for each in hosts), url.database], options

    def get_isolation_level_values(self, dbapi_conn: Any) -> list[interfaces.IsolationLevel]:
        return ["SERIALIZABLE", "AUTOCOMMIT"]

    def get_isolation_level(self, dbapi_connection: Any) -> interfaces.IsolationLevel:
        return "AUTOCOMMIT" if dbapi_connection.autocommit else "SERIALIZABLE"

    def set_isolation_level(self, dbapi_connection: Any, level: interfaces.IsolationLevel) -> None:
        dbapi_connection.autocommit = level == "AUTOCOMMIT"

    def initialize(self, connection: Connection) -> None:
        super().initialize(connection)
        if "alembic" in sys.modules:  # It is optional, and slow to import.
            import_module("stele.sql.dialect_alembic")

    def do_begin(self, dbapi_connection: Any) -> None:
        dbapi_connection.begin()

    @classmethod
    def engine_created(cls, engine: Engine) -> None:
        event.listen(engine, "before_execute", _check_compiles)

    def do_ping(self, dbapi_connection: Any) -> bool:
        """Report an open connection as alive without a request: the client reconnects by itself."""
        return not dbapi_connection.closed

    # Reflection.

    @reflection.cache
    def _tables(self, connection: Connection, schema: str | None, **_: Any) -> dict[str, TableInfo]:
        if schema is not None:
            return {}
        return {each.name: each for each in _driver_of(connection)._tables() if each.state == "active"}

    def _table(self, connection: Connection, name: str, schema: str | None, **options: Any) -> TableInfo:
        found = self._tables(connection, schema, **options).get(name)
        if found is None:
            raise exc.NoSuchTableError(name)
        return found

    def get_schema_names(self, connection: Connection, **options: Any) -> list[str]:
        return []

    def get_view_names(self, connection: Connection, schema: str | None = None, **options: Any) -> list[str]:
        return []

    def get_table_names(self, connection: Connection, schema: str | None = None, **options: Any) -> list[str]:
        return list(self._tables(connection, schema, **options))

    def has_table(
        self, connection: Connection, table_name: str, schema: str | None = None, **options: Any
    ) -> bool:
        return table_name in self._tables(connection, schema, **options)

    def get_columns(
        self, connection: Connection, table_name: str, schema: str | None = None, **options: Any
    ) -> list[interfaces.ReflectedColumn]:
        declaration = self._table(connection, table_name, schema, **options).declaration
        if declaration is None or not declaration.fields:
            raise exc.UnreflectableTableError(
                f"table {table_name!r} declares no fields: declare them, or query it with SELECT *"
            )
        return [
            {"name": each.name, "type": _type_of(each), "nullable": not each.not_null, "default": None}
            for each in declaration.fields
        ]

    def get_indexes(
        self, connection: Connection, table_name: str, schema: str | None = None, **options: Any
    ) -> list[interfaces.ReflectedIndex]:
        """The indexes whose fields are all columns."""
        table = self._table(connection, table_name, schema, **options)
        names = [] if table.declaration is None else [each.name for each in table.declaration.fields]
        columns = {written: name for name in names for written in (name, quoted(name))}
        return [
            {"name": each.name, "column_names": [*map(columns.get, each.fields)], "unique": each.unique}
            for each in table.indexes
            if each.state != "failed" and columns.keys() >= set(each.fields)
        ]

    def get_pk_constraint(
        self, connection: Connection, table_name: str, schema: str | None = None, **options: Any
    ) -> interfaces.ReflectedPrimaryKeyConstraint:
        declaration = self._table(connection, table_name, schema, **options).declaration
        return {"name": None, "constrained_columns": [*declaration.primary_key] if declaration else []}

    def get_foreign_keys(
        self, connection: Connection, table_name: str, schema: str | None = None, **options: Any
    ) -> list[interfaces.ReflectedForeignKeyConstraint]:
        """Reflect foreign keys, except those on nested fields or to a table without a primary key."""
        table = self._table(connection, table_name, schema, **options)
        declaration = table.declaration or Declaration()
        found: list[interfaces.ReflectedForeignKeyConstraint] = []
        for each in keys_of(table):
            target = self._table(connection, each.table, schema, **options).declaration
            if (
                target
                and target.primary_key
                and all(len(fields_on(declaration.fields, path)) == 1 for path in each.fields)
            ):
                found.append(
                    {
                        "name": each.name,
                        "constrained_columns": [path[0] for path in each.fields],
                        "referred_schema": None,
                        "referred_table": each.table,
                        "referred_columns": [*target.primary_key],
                    }
                )
                if actions := _options_of(each):
                    found[-1]["options"] = actions
        return found


def _driver_of(connection: Connection) -> stele.sql.Connection:
    return cast(stele.sql.Connection, connection.connection.dbapi_connection)


def _check_compiles(
    connection: Connection, statement: object, _rows: object, _row: object, _options: object
) -> None:
    """Tell the driver of a CREATE that will never reach it."""
    if isinstance(statement, CreateTable | CreateIndex):
        try:
            statement.compile(connection)
        except exc.CompileError as error:
            _driver_of(connection)._fail_replacement(error)
            raise


def _note_unsent(context: interfaces.ExceptionContext) -> None:
    """Tell the driver of a statement whose parameters could not be converted."""
    connection, error = context.connection, context.original_exception
    if connection is None or connection.closed or connection.invalidated:
        return
    if not isinstance(error, stele.sql.Error):
        _driver_of(connection)._fail_replacement(error)


event.listen(SteleDialect, "handle_error", _note_unsent)
event.listen(SteleDialect, "handle_error", with_both_classes, retval=True)


def _type_of(field: Field) -> types.TypeEngine[Any]:
    if field.type == "DECIMAL":
        return DeclaredDecimal(field.precision, field.scale)
    return _TYPES.get(field.type, types.JSON())
