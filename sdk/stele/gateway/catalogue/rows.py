"""The rows of the catalogue for the tables of one ledger."""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Sequence
from itertools import compress
from operator import not_
from typing import Any, NamedTuple

from msgspec.structs import replace

from stele.client.schema.labels import as_labelled
from stele.gateway.catalogue.messages import Contents
from stele.gateway.catalogue.relations import RELATIONS
from stele.gateway.catalogue.spelling import ConditionPrinter, default_text
from stele.gateway.catalogue.system_types import TYPES, element_of, format_type, input_and_output, system_type
from stele.query.postgres.enums import enums_in
from stele.query.postgres.identity import MAXIMA, sequence_name
from stele.query.postgres.key_names import (
    code_of,
    key_name,
    options_text,
    properties_of,
    unique_names,
)
from stele.query.postgres.quoting import KEYWORDS, quote_ident
from stele.query.postgres.types import JSONB, TEXT, Type, of_column
from stele.rules.declaration import Condition, Declaration, Field
from stele.rules.field_notes import Identity
from stele.rules.index_layout import parse_field
from stele.rules.initial_values import with_not_nulls
from stele.rules.references import keys_of
from stele.rules.sql import NO_SQL, Computed, Sql
from stele.rules.unique_parents import unique_index
from stele.wire.ledgers import TableInfo

SCHEMAS = {"pg_catalog": 11, "public": 2200, "information_schema": 13212}
NO_MODIFIER = -2
"""Replaces NULL in the key under which `Rows.texts` stores the result of `format_type(oid, NULL)`."""

_PUBLIC, _OWNER, _HEAP, _BTREE = SCHEMAS["public"], 10, 2, 403
_OIDS = range(16_384, 1 << 31)
"""The OIDs available for user objects. They stay below 2**31, because JDBC reads them as signed."""
_COLLATION_OIDS = {"default": 100, "C": 950, "POSIX": 951}
_COLLATIONS = {"text": 100, "varchar": 100, "bpchar": 100, "name": 950}
_INDEXED_AS = {"varchar": "text", "cidr": "inet"}
_BITS = {"int2": 16, "int4": 32, "int8": 64, "float4": 24, "float8": 53}
_SETTINGS = {"default_table_access_method": "heap", "max_identifier_length": "63", "max_index_keys": "32"}
_CONSTRAINTS = {"p": "PRIMARY KEY", "f": "FOREIGN KEY", "c": "CHECK", "u": "UNIQUE"}
_GENERATIONS = {"always": "ALWAYS", "default": "BY DEFAULT"}

Row = dict[str, Any]
"""A catalogue row, by column name. An omitted column is false, 0, an empty "char", or null."""


class _Column(NamedTuple):
    name: str
    type: Type
    not_null: bool = False
    default: str = ""
    identity: Identity | None = None
    collation: str = ""

    @property
    def collation_oid(self) -> int:
        return _COLLATION_OIDS[self.collation] if self.collation else _collation(self.type.name)

    @property
    def generation(self) -> str | None:
        """How an identity column is generated. None for other columns, including serial ones."""
        return self.identity and _GENERATIONS.get(self.identity.kind)


class _Table(NamedTuple):
    info: TableInfo
    oid: int
    columns: list[_Column]
    key: Sequence[str]
    key_oid: int

    @property
    def sql(self) -> Sql:
        return self.info.sql or NO_SQL

    @property
    def key_name(self) -> str:
        return key_name(self.info.name, self.info.declaration)

    def numbers(self, names: Sequence[str]) -> list[int]:
        """The positions of columns; 0 for a field that is not a column."""
        places = {each.name: place for place, each in enumerate(self.columns, 1)}
        return [places.get(name, 0) for name in names]


class Rows:
    """The contents of PostgreSQL's system catalogue for one connection.

    `of` has the rows by relation. `texts` has precomputed results of functions. Its keys are (function, OID,
    extra argument), where the last is a number such as a type modifier or column number, or else 0.
    """

    def __init__(self, contents: Contents) -> None:
        writable = frozenset(each.label for each in contents.tables if each.name in contents.writable)
        listed = enums_in([each.sql or NO_SQL for each in contents.tables])
        self.enums = [*{each.oid: each for each in listed}.values()]
        tables = as_labelled([each for each in contents.tables if not (each.sql or NO_SQL).enums])
        self.contents = contents = replace(contents, tables=tables, writable=writable)
        self.of: defaultdict[str, list[Row]] = defaultdict(list)
        self.texts: dict[tuple[str, int, int], str] = {}
        self.relations: dict[tuple[str, str], int] = {}
        """OIDs by schema and name."""
        self._taken: set[int] = set()
        self._operator_classes: dict[str, int] = {}
        self._zone_name = contents.settings.get("TimeZone", "UTC")
        self._add_system()
        self._add_types()
        oldest_first = sorted(contents.tables, key=lambda each: each.created_seq)
        self._tables = {each.name: self._table(each) for each in oldest_first}
        for table in self._tables.values():
            self._add_table(table)
        for table in self._tables.values():
            self._add_indexes(table)
        for table in self._tables.values():
            self._add_constraints(table)

    def _add(self, relation: str, /, **row: Any) -> None:
        self.of[relation].append(row)

    def _describe(self, kind: str, oid: int, comment: str, number: int = 0) -> None:
        """Add the comment of an object that the relation `kind` lists, if it has one."""
        if comment:
            self.texts[f"{kind} description", oid, number] = comment
            classoid = self.relations["pg_catalog", kind]
            self._add("pg_description", objoid=oid, classoid=classoid, objsubid=number, description=comment)

    def _oid(self, *identity: str) -> int:
        """Allocate an object's OID from the hash of its identity.

        The OID is the same at every gateway and after other tables change, unless two hashes collide.
        """
        place = int.from_bytes(hashlib.sha256(repr(identity).encode()).digest()[:8])
        while (oid := _OIDS[place % len(_OIDS)]) in self._taken:
            place += 1
        self._taken.add(oid)
        return oid

    def _add_system(self) -> None:
        database, user = self.contents.database, self.contents.user
        for name, oid in SCHEMAS.items():
            self._add("pg_namespace", oid=oid, nspname=name, nspowner=_OWNER)
            self._add("schemata", catalog_name=database, schema_name=name, schema_owner=user)
            self.texts["regnamespace", oid, 0] = name
        self.texts["regrole", _OWNER, 0] = quote_ident(user)
        self._add("pg_roles", oid=_OWNER, rolname=user, rolinherit=True, rolcanlogin=True, rolconnlimit=-1)
        self._add("pg_user", usesysid=_OWNER, usename=user)
        self._add(
            "pg_database", oid=self._oid(database), datname=database, datdba=_OWNER, encoding=6,
            datlocprovider="c", datallowconn=True, datconnlimit=-1, dattablespace=1663, datcollate="C",
            datctype="C.UTF-8",
        )  # fmt: skip
        self._add("pg_tablespace", oid=1663, spcname="pg_default", spcowner=_OWNER)
        self._add("pg_am", oid=_HEAP, amname="heap", amtype="t")
        self._add("pg_am", oid=_BTREE, amname="btree", amtype="i")
        for name, oid in _COLLATION_OIDS.items():
            self._add(
                "pg_collation", oid=oid, collname=name, collnamespace=11, collencoding=-1,
                collisdeterministic=True,
            )  # fmt: skip
        for name, setting in (_SETTINGS | self.contents.settings).items():
            self._add("pg_settings", name=name, setting=setting)
        self.of["pg_get_keywords"] = [
            {"word": word, "catcode": code} for word, code in sorted(KEYWORDS.items())
        ]
        for name, (schema, oid, types) in RELATIONS.items():
            columns = [_Column(column, Type(kind)) for column, kind in types.items()]
            self._add_class(schema, name, oid, columns, relkind="r" if oid < 10_000 else "v")

    def _add_types(self) -> None:
        for name, each in TYPES.items():
            element = "char" if name == "name" else element_of(name)
            self._add(
                "pg_type", oid=each.oid, typname=name, typnamespace=11, typowner=_OWNER, typlen=each.length,
                typbyval=0 < each.length <= 8,
                typcategory=each.category, typisdefined=True, typdelim=",", typarray=each.array_oid,
                typelem=TYPES[element].oid if element else 0, typtypmod=-1, typstorage=_storage(name),
                typcollation=_collation(name), **input_and_output(name),
            )  # fmt: skip
            self.texts["regtype", each.oid, 0] = format_type(name)
            self.texts["format_type", each.oid, NO_MODIFIER] = format_type(name)
            self.texts["format_type", each.oid, -1] = format_type(name, -1)

    def _add_class(self, schema: str, name: str, oid: int, columns: Sequence[_Column], **more: Any) -> None:
        is_hidden = schema not in self.contents.schemas or ("pg_catalog", name) in self.relations
        is_visible = schema == "pg_catalog" or not is_hidden
        self.relations.setdefault((schema, name), oid)
        self.texts["regclass", oid, 0] = ("" if is_visible else f"{schema}.") + quote_ident(name)
        self.texts["visible", oid, 0] = str(is_visible)
        self._add(
            "pg_class", oid=oid, relname=name, relnamespace=SCHEMAS[schema], relowner=_OWNER,
            relpersistence="p", relnatts=len(columns), relispopulated=True,
            relreplident="d" if oid in _OIDS and more["relkind"] == "r" else "n", **more,
        )  # fmt: skip
        for number, each in enumerate(columns, 1):
            column, (kind, modifier, _), not_null, default, identity, _ = each
            found = system_type(kind)
            self.texts["format_type", found.oid, modifier] = format_type(kind, modifier)
            self._add(
                "pg_attribute", attrelid=oid, attname=column, atttypid=found.oid, attstattarget=-1,
                attlen=found.length, attnum=number, attndims=int(kind[0] == "_"), attcacheoff=-1,
                atttypmod=modifier, attbyval=0 < found.length <= 8, attstorage=_storage(kind),
                attnotnull=not_null, atthasdef=bool(default), attislocal=True,
                attcollation=each.collation_oid,
                attidentity=identity.kind[0] if identity and each.generation else "",
            )  # fmt: skip
            if default:
                self._add("pg_attrdef", oid=self._oid(name, column), adrelid=oid, adnum=number, adbin=default)

    def _table(self, info: TableInfo) -> _Table:
        declaration = with_not_nulls(info.declaration or Declaration(), info.sql)
        key = declaration.primary_key
        columns = [
            _Column(
                each.name, of_column(each).described_in_mirror if each.mirrors else of_column(each),
                each.not_null or each.name in key, self._default(info, each), each.notes.identity,
                (info.sql or NO_SQL).column(each.name).collation,
            )
            for each in declaration.fields
        ]  # fmt: skip
        if not columns:
            columns, key = [_Column("key", TEXT, not_null=True), _Column("data", JSONB)], ("key",)
        return _Table(info, self._oid(info.id), columns, key, self._oid(info.id, "key"))

    def _default(self, table: TableInfo, field: Field) -> str:
        if (identity := field.notes.identity) is None:
            style = self.contents.settings.get("IntervalStyle", "postgres")
            return field.plain_default and default_text(field, self._zone_name, style)
        schema = "" if "public" in self.contents.schemas else "public."
        sequence = quote_ident(sequence_name(table.name, field.name, table.sql)).replace("'", "''")
        return f"nextval('{schema}{sequence}'::regclass)" if identity.kind == "serial" else ""

    def _shown(self, table: _Table) -> str:
        return self.texts["regclass", table.oid, 0]

    def _place(self, table: _Table) -> Row:
        return {
            "table_catalog": self.contents.database,
            "table_schema": "public",
            "table_name": table.info.name,
        }

    def _add_table(self, table: _Table) -> None:
        name, declaration = table.info.name, table.info.declaration or Declaration()
        has_index = bool(table.key or table.info.indexes)
        # psql looks for foreign keys only if a table has triggers, with which PostgreSQL enforces them.
        has_triggers = bool(keys_of(table.info)) or any(
            each.table == name for other in self.contents.tables for each in keys_of(other)
        )
        self._add_class(
            "public", name, table.oid, table.columns, relkind="r", relam=_HEAP, reltuples=-1,
            relhasindex=has_index, relchecks=len(declaration.checks), relhastriggers=has_triggers,
            reltype=self._oid(table.info.id, "type"),  # Prisma tells tables from indexes by it.
        )  # fmt: skip
        self._add(
            "pg_tables", schemaname="public", tablename=name, tableowner=self.contents.user,
            hasindexes=has_index, hastriggers=has_triggers,
        )  # fmt: skip
        place = self._place(table)
        self._add("tables", **place, table_type="BASE TABLE", is_insertable_into="YES", is_typed="NO")
        self._describe("pg_class", table.oid, table.sql.comment)
        for number, column in enumerate(table.columns, 1):
            self._describe("pg_class", table.oid, table.sql.column(column.name).comment, number)
            self._add(
                "columns", **place, **_type_columns(column.type), column_name=column.name,
                ordinal_position=number, column_default=column.default or None,
                is_nullable="NO" if column.not_null else "YES", udt_catalog=self.contents.database,
                udt_schema="public" if column.type.enum else "pg_catalog",
                dtd_identifier=str(number), is_self_referencing="NO", collation_name=column.collation or None,
                identity_cycle="NO", is_generated="NEVER", is_updatable="YES", **_identity_columns(column),
            )  # fmt: skip
            if column.identity is not None:
                self._add_sequence(table, number, column, column.identity)

    def _add_sequence(self, table: _Table, number: int, column: _Column, identity: Identity) -> None:
        name = sequence_name(table.info.name, column.name, table.info.sql)
        oid = self._oid(table.info.id, "sequence", column.name)
        fitting = next(each for each, most in MAXIMA.items() if most >= identity.most)
        kind = column.type.name if column.generation else fitting
        self._add_class("public", name, oid, [], relkind="S", relpages=1, reltuples=1)
        self.texts["sequence", table.oid, number] = f"public.{quote_ident(name)}"
        self._add(
            "pg_sequence", seqrelid=oid, seqtypid=TYPES[kind].oid, seqstart=identity.start,
            seqincrement=identity.step, seqmax=identity.most, seqmin=identity.least, seqcache=1,
        )  # fmt: skip
        classes = self.relations["pg_catalog", "pg_class"]
        self._add(
            "pg_depend", classid=classes, objid=oid, refclassid=classes, refobjid=table.oid,
            refobjsubid=number, deptype="i" if column.generation else "a",
        )  # fmt: skip
        if not column.generation:  # PostgreSQL's view omits the sequences of identity columns.
            self._add(
                "sequences", sequence_catalog=self.contents.database, sequence_schema="public",
                sequence_name=name, data_type=format_type(kind, -1), numeric_precision=_BITS[kind],
                numeric_precision_radix=2, numeric_scale=0, start_value=str(identity.start),
                minimum_value=str(identity.least), maximum_value=str(identity.most),
                increment=str(identity.step), cycle_option="NO",
            )  # fmt: skip

    def _add_indexes(self, table: _Table) -> None:
        if table.key:
            paths: list[tuple[str, ...]] = [(each,) for each in table.key]
            self._add_index(table, table.key_name, table.key_oid, paths, unique=True, valid=True)
        for each in table.info.indexes:
            oid, paths = self._oid(table.info.id, "index", each.name), [*map(parse_field, each.fields)]
            self._add_index(table, each.name, oid, paths, unique=each.unique, valid=each.state == "ready")

    def _add_index(
        self, table: _Table, name: str, oid: int, paths: list[tuple[str, ...]], *, unique: bool, valid: bool
    ) -> None:
        declaration = table.info.declaration
        if declaration is None or not declaration.fields:
            paths = paths if oid == table.key_oid else [("data", *each) for each in paths]
        paths, computed, where = [*map(table.sql.shown_path, paths)], table.sql.computed, ["", ""]
        if (last := computed.get(paths[-1][0])) and last.function == "where":
            paths, where = paths[:-1], self._condition_texts(table, last.operand)
        numbers = table.numbers([each[0] if len(each) == 1 else "" for each in paths])
        parts = [_path_text(each) for each in paths]
        enclosed = [part if each else f"({part})" for part, each in zip(parts, numbers, strict=True)]
        expressions = [*parts]
        columns = [table.columns[each - 1] if each else _Column("expr", JSONB) for each in numbers]
        for place, path in enumerate(paths):
            if call := computed.get(path[0]):
                enclosed[place], parts[place] = _call_texts(table, call)
                expressions[place], columns[place] = enclosed[place], _Column(call.function, TEXT)
        covered = [*filter(None, table.numbers(table.sql.index(name).included))]  # PartiQL may drop some.
        included = [table.columns[each - 1].name for each in covered]
        self._add_class(
            "public",
            name,
            oid,
            [_Column(*each[:2]) for each in (*columns, *[table.columns[each - 1] for each in covered])],
            relkind="i",
            relam=_BTREE,
            relpages=1,
        )
        options = table.sql.index(name).options or [""] * len(paths)
        self._add(
            "pg_index", indexrelid=oid, indrelid=table.oid, indnkeyatts=len(paths),
            indisunique=unique, indisprimary=oid == table.key_oid, indimmediate=True, indisvalid=valid,
            indisready=True, indislive=True, indnatts=len(paths) + len(covered), indkey=numbers + covered,
            indclass=[*map(self._operator_class, columns, options)],
            indcollation=[each.collation_oid for each in columns],
            indoption=[*map(_option_bits, options)],
            indexprs=", ".join(compress(expressions, map(not_, numbers))) or None, indpred=where[0] or None,
        )  # fmt: skip
        self._describe("pg_class", oid, table.sql.index(name).comment)
        start = f"CREATE {'UNIQUE ' * unique}INDEX {quote_ident(name)} ON"
        include = f" INCLUDE ({_listed(included)})" if included else ""
        end, pretty_end = [
            f"USING btree ({_joined(listed, options)}){include}{condition and ' WHERE '}{condition}"
            for listed, condition in zip((enclosed, parts), where, strict=True)
        ]
        definition = f"{start} public.{quote_ident(table.info.name)} {end}"
        self.texts["index", oid, 0] = definition
        self.texts["index", oid, -1] = f"{start} {self._shown(table)} {pretty_end}"
        parts += map(quote_ident, included)
        self.texts |= {("index", oid, number): part for number, part in enumerate(parts, 1)}
        self._add(
            "pg_indexes", schemaname="public", tablename=table.info.name, indexname=name, indexdef=definition
        )

    def _operator_class(self, column: _Column, options: str) -> int:
        """The OID of an indexed column's operator class. pg_opclass lists only the classes in use."""
        kind = "array" if column.type.is_array else _INDEXED_AS.get(column.type.name, column.type.name)
        usual = f"{'enum' if column.type.category == 'E' else kind}_ops"
        name = next((each for each in options.split() if each.endswith("_ops")), usual)
        if name not in self._operator_classes:
            oid = self._operator_classes[name] = self._oid("operator class", name)
            self._add(
                "pg_opclass", oid=oid, opcmethod=_BTREE, opcname=name, opcnamespace=SCHEMAS["pg_catalog"],
                opcowner=_OWNER, opcdefault=name == usual,
            )  # fmt: skip
        return self._operator_classes[name]

    def _add_constraints(self, table: _Table) -> None:
        declaration = table.info.declaration or Declaration()
        if table.key:
            name, text = table.key_name, f"({_listed(table.key)})"
            self._add_constraint(table, name, "p", text, table.key, conindid=table.key_oid)
        for index in table.info.indexes:
            if index.unique and index.name in unique_names(declaration):
                names = [table.sql.shown_path(parse_field(each))[0] for each in index.fields]
                oid = self.relations["public", index.name]
                self._add_constraint(table, index.name, "u", f"({_listed(names)})", names, conindid=oid)
        for check in declaration.checks:
            text, pretty = self._condition_texts(table, check.condition)
            columns = [*dict.fromkeys(_columns_in(check.condition))]
            oid = self._add_constraint(table, check.name, "c", f"({text})", columns, conbin=text)
            self.texts["pretty constraint", oid, 0] = f"CHECK ({pretty})"
        for reference in keys_of(table.info):
            target, names = self._tables.get(reference.table), [each[0] for each in reference.fields]
            # A foreign key needs whole columns, and a target with as many that the principal may read.
            key = properties_of(declaration, reference)
            if (
                target is None
                or len(named := key.unique or target.key) != len(names)
                or any(each[1:] for each in reference.fields)
            ):
                continue
            text = f"({_listed(names)}) REFERENCES {self._shown(target)}({_listed(named)})"
            found = unique_index(target.info.indexes, key.unique)
            oid = target.key_oid if found is None else self.relations["public", found.name]
            self._add_constraint(
                table, key.name, "f", text + options_text(key), names, conindid=oid,
                confrelid=target.oid, confkey=target.numbers(named), confmatchtype="s",
                confupdtype=code_of(key.on_update), confdeltype=code_of(key.on_delete),
                condeferrable=key.deferrable, condeferred=key.deferred,
            )  # fmt: skip

    def _condition_texts(self, table: _Table, condition: Condition) -> list[str]:
        """A condition with all parentheses, and with the fewest."""
        fields = with_not_nulls(table.info.declaration or Declaration(), table.info.sql).fields
        printers = [ConditionPrinter(fields, self._zone_name, is_pretty=each) for each in (False, True)]
        return [each.text(condition) for each in printers]

    def _add_constraint(
        self, table: _Table, name: str, kind: str, text: str, columns: Sequence[str], **more: Any
    ) -> int:
        oid = self._oid(table.info.id, kind, name)
        comment = dict(table.sql.constraint_comments).get(name, "")
        self._describe(
            "pg_constraint", oid, table.sql.index(name).constraint_comment if kind in "pu" else comment
        )
        more = dict.fromkeys(("confupdtype", "confdeltype", "confmatchtype"), " ") | more
        more = {"condeferrable": False, "condeferred": False} | more
        self.texts["constraint", oid, 0] = f"{_CONSTRAINTS[kind]} {text}"
        self._add(
            "pg_constraint", oid=oid, conname=name, connamespace=_PUBLIC, contype=kind, convalidated=True,
            conrelid=table.oid, conislocal=True, connoinherit=kind != "c", conkey=table.numbers(columns),
            **more,
        )  # fmt: skip
        place = self._place(table) | {
            "constraint_catalog": self.contents.database,
            "constraint_schema": "public",
            "constraint_name": name,
        }
        self._add(
            "table_constraints", **place, constraint_type=_CONSTRAINTS[kind], enforced="YES",
            is_deferrable="YES" if more["condeferrable"] else "NO",
            initially_deferred="YES" if more["condeferred"] else "NO",
        )  # fmt: skip
        for number, column in enumerate(columns if kind != "c" else (), 1):
            self._add(
                "key_column_usage", **place, column_name=column, ordinal_position=number,
                position_in_unique_constraint=number if kind == "f" else None,
            )  # fmt: skip
        return oid


def _identity_columns(column: _Column) -> Row:
    """What information_schema.columns says about an identity."""
    if column.identity is None or not column.generation:
        return {"is_identity": "NO"}
    names = "identity_start", "identity_increment", "identity_minimum", "identity_maximum"
    numbers = dict(zip(names, map(str, column.identity[1:]), strict=True))
    return {"is_identity": "YES", "identity_generation": column.generation, **numbers}


def _listed(names: Sequence[str]) -> str:
    return ", ".join(map(quote_ident, names))


def _call_texts(table: _Table, call: Computed) -> tuple[str, str]:
    """A function of a column, with all parentheses and with the fewest."""
    name = quote_ident(call.operand.path[0])
    is_text = table.columns[table.numbers(call.operand.path)[0] - 1].type == TEXT
    full, pretty = (name, name) if is_text else (f"({name})::text", f"{name}::text")
    return f"{call.function}({full})", f"{call.function}({pretty})"


def _joined(parts: Sequence[str], options: Sequence[str]) -> str:
    return ", ".join(f"{part} {option}".rstrip() for part, option in zip(parts, options, strict=True))


def _option_bits(option: str) -> int:
    """A column's value in `indoption`: 1 for DESC, plus 2 for NULLS FIRST."""
    return ("DESC" in option) + 2 * option.endswith(("DESC", "FIRST"))


def _path_text(path: tuple[str, ...]) -> str:
    text = quote_ident(path[0])
    for step in path[1:]:
        text = "({} -> '{}'::text)".format(text, step.replace("'", "''"))
    return text


def _columns_in(condition: Condition) -> list[str]:
    return [*condition.path[:1], *(name for each in condition.operands for name in _columns_in(each))]


def _collation(kind: str) -> int:
    return _COLLATIONS.get(kind.removeprefix("_"), 0)


def _storage(kind: str) -> str:
    return "m" if kind == "numeric" else "x" if system_type(kind).length == -1 else "p"


def _type_columns(kind: Type) -> Row:
    """What information_schema.columns says about a type."""
    if kind.enum:
        name = "_" * kind.is_array + kind.enum.name
        return {"data_type": "ARRAY" if kind.is_array else "USER-DEFINED", "udt_name": name}
    found: Row = {"data_type": "ARRAY" if kind.is_array else format_type(kind.name), "udt_name": kind.name}
    first, second, *_ = *kind.arguments, None, None
    if kind.name in _BITS:
        scale = 0 if kind.name.startswith("int") else None
        found |= {"numeric_precision": _BITS[kind.name], "numeric_precision_radix": 2, "numeric_scale": scale}
    elif kind.name == "numeric":
        found |= {"numeric_precision": first, "numeric_precision_radix": 10, "numeric_scale": second}
    elif kind.category == "S":
        found |= {
            "character_maximum_length": first,
            "character_octet_length": first * 4 if first else 1 << 30,
        }
    elif kind.category in ("D", "T"):
        found["datetime_precision"] = 0 if kind.name == "date" else 6 if first is None else first
    return found
