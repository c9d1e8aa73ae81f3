"""Parse CREATE, ALTER and DROP with PostgreSQL's grammar, and turn them into steps for the node."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from msgspec.structs import replace

from stele.query.errors import QueryInvalid
from stele.query.postgres.advice import EXTENSIONS, SEQUENCES
from stele.query.postgres.columns import type_of
from stele.query.postgres.comments import comment
from stele.query.postgres.default_times import as_defined
from stele.query.postgres.do_blocks import do_block
from stele.query.postgres.drops import drop_tables
from stele.query.postgres.enum_definitions import alter_type, create_type, drop_types
from stele.query.postgres.identity import MAXIMA, WIDENING, counting_in, with_identity
from stele.query.postgres.identity_parser import SERIALS, IdentityParser
from stele.query.postgres.index_elements import Element, element
from stele.query.postgres.key_names import ACTIONS, key_name
from stele.query.postgres.long_names import with_names_cut
from stele.query.postgres.relations import (
    all_names,
    exists,
    missing,
    relations_named,
    relations_of,
    table_named,
)
from stele.query.postgres.renames import label_notices, rename_column, rename_constraint, rename_relation
from stele.query.postgres.schema_steps import SchemaSteps, Step
from stele.query.postgres.sqlstates import NOT_SUPPORTED, WRONG_TYPE, Invalid, Unparsable
from stele.query.postgres.syntax import Identifier, Node
from stele.query.postgres.table_draft import TableDraft
from stele.query.postgres.types import Type, field_of
from stele.query.syntax.definitions import ACTIONS_MAX
from stele.query.syntax.schema import CreateTable, Table, path_of
from stele.rules.declaration import Field, quoted
from stele.rules.differences import column_warnings, comparable, ignored
from stele.rules.field_notes import Identity
from stele.rules.labels import columns_by_label, free_name, table_labelled, with_names
from stele.rules.sql import TYPES_TABLE, Action, Sql
from stele.rules.sql_fields import split_sql_types
from stele.rules.table import TableEntry

_TABLE_CONSTRAINTS = ("CONSTRAINT", "CHECK", "PRIMARY", "UNIQUE", "FOREIGN")
_RENAMING = ("ALTER TABLE", "ALTER INDEX", "ALTER SEQUENCE")
_TEXTS = ("text", "varchar")


def definition(text: str, tables: Iterable[Table], taken: Iterable[str] = ()) -> tuple[SchemaSteps, str]:
    """Parse CREATE, ALTER or DROP into (schema changes to run, command tag). Raises QueryInvalid.

    `taken` has further stored names of tables, such as those of dropped ones.
    """
    parser = DefinitionParser(text, tables, taken)
    if parser.next_is("DO"):
        return do_block(parser, partial(definition, tables=tables, taken=taken))
    steps, tag = parser.statement()
    parser.finish()
    return SchemaSteps(tuple(steps), (*parser.warnings, *label_notices(steps)), parser.ignored), tag


def check_syntax(text: str) -> None:
    """Check the syntax of a CREATE, ALTER or DROP without knowing any table. Raises Unparsable.

    The check stops early at a clause that depends on existing columns, and misses errors after that clause.
    """
    try:
        parser = _SyntaxParser(text, ())
        parser.statement()
        parser.finish()
    except Invalid as error:
        if isinstance(error, Unparsable):
            raise


class DefinitionParser(IdentityParser):
    def __init__(self, text: str, tables: Iterable[Table], taken: Iterable[str] = ()) -> None:
        super().__init__(text)
        self._tables = {each.name: each for each in tables if not each.is_dropped}
        self.tokens = with_names_cut(self.tokens, partial(all_names, self._tables.values()), is_defining=True)
        self._taken = {*self._tables, *taken}
        self._constraints: list[Callable[[], None]] = []
        """Callbacks that add constraints, primary key first. They run last: they may name later columns."""
        self._parts = 0
        self.warnings: list[str] = []
        self.ignored: CreateTable | None = None

    def statement(self) -> tuple[list[Step], str]:
        if self.take("COMMENT"):
            return comment(self, self._tables), "COMMENT"
        verb = self.need("CREATE", "ALTER", "DROP").word
        if verb == "CREATE" and self.take_all("OR", "REPLACE"):
            raise self.unsupported(f"CREATE OR REPLACE {self.token.word[:60]}", 0)
        is_unique = verb == "CREATE" and self.take("UNIQUE") is not None
        tag = f"{verb} {(self.need('INDEX') if is_unique else self.advance()).word}"
        parsers: dict[str, Callable[[], list[Step]]] = {
            "CREATE TABLE": self._create_table,
            "ALTER TABLE": self._alter_table,
            "DROP TABLE": self._drop_tables,
            "CREATE INDEX": partial(self._create_index, is_unique),
            "DROP INDEX": self._drop_indexes,
            "ALTER SEQUENCE": self._alter_sequence,
            "CREATE TYPE": partial(create_type, self, self._tables),
            "ALTER TYPE": partial(alter_type, self, self._tables),
            "DROP TYPE": partial(drop_types, self, self._tables),
        }
        if tag in _RENAMING and (steps := self._rename(tag)) is not None:
            return steps, tag
        if advice := {"CREATE SEQUENCE": SEQUENCES, "CREATE EXTENSION": EXTENSIONS}.get(tag):
            raise self.error(NOT_SUPPORTED, f"{tag} is not supported: {advice}", 0)
        if tag not in parsers:
            raise self.unsupported(tag[:60], 0)
        return parsers[tag](), tag

    def _refuse(self, *words: str) -> None:
        if self.next_is(*words):
            raise self.unsupported(f"{self.token.word} in this place")

    def _count(self) -> None:
        self._parts += 1
        if self._parts > ACTIONS_MAX:
            raise self.error(
                "54000", f"a statement has at most {ACTIONS_MAX} columns, constraints and changes"
            )

    def _rename(self, tag: str) -> list[Step] | None:
        """Parse the rest of ALTER … RENAME. For any other ALTER, take nothing and return None."""
        start, is_optional = self.place, self.take_all("IF", "EXISTS")
        self.take("ONLY")
        name = self.table_name()
        if not self.take("RENAME"):
            self.place = start
            return None
        kind = old = None
        if tag == "ALTER TABLE" and not self.next_is("TO"):
            kind, old = self.take("COLUMN", "CONSTRAINT"), self.name()
        self.need("TO")
        new = self.name()
        self.finish()
        found = relations_named(self._tables, name.text)
        if not found and is_optional:
            return []
        if not found:
            raise missing(name)
        if len(found) > 1:  # As in PostgreSQL, ALTER TABLE and ALTER INDEX rename any kind of relation.
            found = [each for each in found if (each.kind == "table") == (tag == "ALTER TABLE")]
        if len(found) != 1:
            raise self.error("42P09", f'several tables have an index "{name.text}"', name.at)
        if tag == "ALTER SEQUENCE" and found[0].kind != "sequence":
            raise self.error("42809", f'"{name.text}" is not a sequence', name.at)
        if old is None:
            return rename_relation(self._tables, found[0], new)
        if kind is not None and kind.word == "CONSTRAINT":
            return rename_constraint(self._tables, table_named(self._tables, name), old, new)
        return rename_column(self._tables, self._draft(name), old, new)

    # Tables.

    def _found(self, name: Identifier) -> Table | None:
        return table_labelled(self._tables.values(), name.text)

    def _new_table(self, name: Identifier) -> Table:
        """An empty table with this label. It gets another stored name if a renamed table has that one."""
        stored = name.text
        if (found := self._found(name)) is not None:
            stored = found.name
        elif stored in self._tables:
            stored = free_name(stored, self._taken)
        return Table(TableEntry(stored, "active", sql=None if stored == name.text else Sql(label=name.text)))

    def _create_table(self) -> list[Step]:
        is_optional = self.take_all("IF", "NOT", "EXISTS")
        name = self.table_name()
        draft = TableDraft(self._new_table(name), self._tables)
        self._refuse("AS", "OF", "PARTITION")
        self.enclosed(lambda: self._element(draft))
        if self.take("WITH"):
            self._options(draft)
        self._refuse("AS", "INHERITS", "PARTITION", "USING", "TABLESPACE", "ON")
        if name.text in relations_of(self._tables):
            if not is_optional:
                raise exists(name)
            if self._found(name) is None:
                self.warnings.append(ignored(f"relation {name.text!r}", "it is not a table"))
            elif self._complete_ignored(draft, f"table {name.text!r}"):
                found = table_named(self._tables, name)
                stored = {
                    label: each.name for label, each in columns_by_label(found.declaration, found.sql).items()
                }
                declared, sql = split_sql_types(with_names(comparable(draft.entry), stored), Sql())
                self.ignored = CreateTable(found.name, {}, True, declared, bool(draft.write_once), sql.stored)
            return []
        for add in self._constraints:
            add()
        return draft.creation(is_optional)

    def _complete_ignored(self, draft: TableDraft, what: str) -> bool:
        """Finish the draft of a definition that IF NOT EXISTS skips, to compare it with the real table.

        Warns of invalid constraints and missing indexes. Returns whether the draft's constraints are valid.
        """
        draft.ignore_taken_names()
        try:
            for add in self._constraints:
                add()
        except Invalid as error:
            self.warnings.append(ignored(what, f"in the statement, {error}"))
            return False
        if lacking := draft.lacking_indexes(self._tables[draft.table.name]):
            self.warnings.append(ignored(what, f"only the statement has {', '.join(lacking)}"))
        return True

    def _options(self, draft: TableDraft) -> None:
        def option() -> None:
            name = self.label()
            if name.text not in ("write_once", "closed", "fillfactor"):
                raise self.unsupported(f'the storage option "{name.text}"', name.at)
            if name.text == "fillfactor":
                self.need("=")
                self.whole_number()
                return
            is_set = not self.take("=") or self.need("TRUE", "ON", "FALSE", "OFF").word in ("TRUE", "ON")
            if name.text == "closed":
                draft.change(closed=is_set)
            else:
                draft.write_once = is_set

        self.enclosed(option)

    def _alter_table(self) -> list[Step]:
        is_optional = self.take_all("IF", "EXISTS")
        self.take("ONLY")
        name = self.table_name()
        if is_optional and self._found(name) is None:
            self.place = len(self.tokens) - 1
            return []
        draft = (
            self._draft(name)
            if not self.next_is("SET")
            else TableDraft(table_named(self._tables, name), self._tables)
        )
        self.listed(lambda: self._action(draft))
        for add in self._constraints:
            add()
        return draft.alteration()

    def _draft(self, name: Identifier) -> TableDraft:
        draft = TableDraft(table_named(self._tables, name), self._tables)
        if not draft.declared.fields:
            message = f'table "{name.text}" has no declared fields: change it in Stele\'s own dialect'
            raise self.error(NOT_SUPPORTED, message, name.at)
        return draft

    def _action(self, draft: TableDraft) -> None:
        self._count()
        if self.take("ADD"):
            if self.next_is(*_TABLE_CONSTRAINTS):
                self._element(draft)
                return
            self.take("COLUMN")
            is_optional, name = self.take_all("IF", "NOT", "EXISTS"), self.name()
            if is_optional and draft.has(name):
                self._ignore_column(draft, name)
            else:
                draft.add_column(name, self._column(draft, name))
        elif self.take("DROP"):
            is_constraint = (kind := self.take("CONSTRAINT", "COLUMN")) and kind.word == "CONSTRAINT"
            is_optional, name = self.take_all("IF", "EXISTS"), self.name()
            cascades = self._cascades()
            if is_constraint:
                draft.drop_constraint(name, is_optional, cascades=cascades)
            elif draft.has(name) or not is_optional:
                draft.drop_column(name, cascades=cascades)
        elif self.take("ALTER"):
            self.take("COLUMN")
            self._alter_column(draft, self.name())
        elif self.next_is("(", ahead=1) and self.take("SET"):
            self._options(draft)
        elif self.take_all("VALIDATE", "CONSTRAINT"):
            self._constraints.append(partial(draft.check_constraint_exists, self.name()))
        elif self.next_is("RENAME"):  # It cannot be combined with other changes.
            raise self.wrong()
        else:
            raise self.unsupported(f"ALTER TABLE … {self.advance().word[:60]}")

    def _alter_column(self, draft: TableDraft, name: Identifier) -> None:
        if self.take("TYPE") or self.take_all("SET", "DATA", "TYPE"):
            new = type_of(self.type_name())
            collation = self._collation(field_of(new, name.at)) if self.next_is("COLLATE") else ""
            first = self.tokens[min(self.place + 1, len(self.tokens) - 1)].at
            using = (self.expression(), self.text[first : self.token.at]) if self.take("USING") else None
            draft.change_type(name, new, using)
            draft.collate(name, collation)
            return
        if self.take("RESTART"):
            draft.identity(name)
            draft.restart(name, self.restart())
            return
        verb = self.need("SET", "DROP", "ADD", "RESET").word
        if verb == "ADD" and self.take("GENERATED"):
            draft.add_identity(name, self.identity(draft.column(name), draft.table.name, name.text))
        elif verb == "SET" and self.take("GENERATED"):
            identity = draft.identity(name)._replace(kind=self.generated())
            draft.change_column(name, with_identity(draft.column(name), identity))
        elif verb == "DROP" and self.take("IDENTITY"):
            if not self.take_all("IF", "EXISTS") or draft.is_identity(name):
                draft.identity(name)
                draft.change_column(name, with_identity(draft.column(name), None))
        elif self.take_all("NOT", "NULL"):
            draft.change_column(name, replace(draft.column(name), not_null=verb == "SET"))
        elif verb == "SET" and self.take("DEFAULT"):  # As in PostgreSQL, it follows a change of the type.
            self._constraints.append(partial(draft.change_default, name, self._default()))
        elif self.take("DEFAULT"):
            draft.change_default(name, "")
        else:
            raise self.unsupported("this change of a column")

    def _collation(self, field: Field) -> str:
        """Parse COLLATE. The default collation has no name."""
        self.need("COLLATE")
        if (name := self.label().text) not in ("C", "POSIX", "default") or field.type != "STRING":
            raise self.unsupported('a collation other than "C"')
        return "" if name == "default" else name

    def _alter_sequence(self) -> list[Step]:
        is_optional, name = self.take_all("IF", "EXISTS"), self.table_name()
        if not self.next_is("AS", "RESTART"):
            raise self.error(NOT_SUPPORTED, f"ALTER SEQUENCE supports only AS and RESTART; {WIDENING}")
        type_ = type_of(self.type_name()) if self.take("AS") else None
        numbers = [self.restart()] if self.take("RESTART") else []
        for each in relations_named(self._tables, name.text):
            if each.kind == "sequence":
                draft = TableDraft(each.table, self._tables)
                column = Identifier(each.table.sql.column_label(each.name))
                if type_ is not None and (identity := (field := draft.column(column)).notes.identity):
                    identity = counting_in(identity, type_.name, name.at)
                    draft.change_column(column, with_identity(field, identity))
                for number in numbers:
                    draft.restart(column, number)
                return draft.alteration()
        if not is_optional:
            raise missing(name)
        return []

    def _drop_tables(self) -> list[Step]:
        is_optional = self.take_all("IF", "EXISTS")
        names = self.listed(self.table_name)
        cascades = self._cascades()
        found = [
            table_named(self._tables, each).name for each in names if self._found(each) or not is_optional
        ]
        if TYPES_TABLE in found:
            raise self.error("2BP01", f"table {TYPES_TABLE} holds the ledger's enums", 0)
        return drop_tables(self._tables, found, is_optional=is_optional, cascades=cascades)

    def _cascades(self) -> bool:
        return not self.take("RESTRICT") and self.take("CASCADE") is not None

    # Columns and constraints.

    def _element(self, draft: TableDraft) -> None:
        self._refuse("LIKE")
        if not self.next_is(*_TABLE_CONSTRAINTS):
            name = self.name()
            draft.add_column(name, self._column(draft, name))
        elif not self._constraint(draft, self.name() if self.take("CONSTRAINT") else None, None):
            self._refuse("EXCLUDE")
            raise self.wrong()

    def _ignore_column(self, draft: TableDraft, name: Identifier) -> None:
        """Parse the definition of a column that exists, and warn if it differs."""
        others, self._constraints = self._constraints, []
        trial, found = TableDraft(Table.new(draft.table.name), self._tables), draft.declared
        trial.sql, stored = replace(draft.sql, foreign_keys=()), draft.column(name).name
        field = replace(self._column(trial, name), name=stored)
        trial.change(fields=tuple([field if each.name == stored else each for each in found.fields]))
        if stored not in found.primary_key:  # The column may reference its own table.
            trial.change(primary_key=found.primary_key)
        if self._complete_ignored(trial, f"field {quoted(name.text)}"):
            self.warnings += column_warnings(quoted(stored), comparable(trial.entry), comparable(draft.entry))
        self._constraints = others

    def _column(self, draft: TableDraft, name: Identifier) -> Field:
        self._count()
        type_name = self.type_name()
        serial = None if type_name.is_array or type_name.modifiers else SERIALS.get(type_name.name)
        field = field_of(Type(serial) if serial else type_of(type_name), type_name.at)
        identity = Identity("serial", 1, 1, 1, MAXIMA[serial]) if serial else None
        given: set[str] = set()
        while True:
            label = self.name() if self.take("CONSTRAINT") else None
            if token := self.take("GENERATED"):
                if identity is not None:
                    raise self.error("42601", f'column "{name.text}" is numbered twice', token.at)
                identity = self.identity(field, draft.table.name, name.text)
            elif self.next_is("COLLATE"):
                self._constraints.append(partial(draft.collate, name, self._collation(field)))
            elif (token := self.take("NOT", "NULL", "DEFAULT")) is not None:
                word = self.need("NULL").word if token.word == "NOT" else token.word
                if word in given:
                    raise self.error("42601", f'column "{name.text}" has {word} twice', token.at)
                given.add(word)
                if word == "DEFAULT":
                    field = as_defined(field.with_default(self._default()))
                else:
                    field = replace(field, not_null=token.word == "NOT")
            elif not self._constraint(draft, label, name):
                break
        if identity is not None:
            if "DEFAULT" in given or ("NULL" in given and not field.not_null):
                message = f'the serial or identity column "{name.text}" takes neither DEFAULT nor NULL'
                raise self.error("42601", message, name.at)
            field = with_identity(replace(field, not_null=True), identity)
        return field

    def _default(self) -> str:
        first = self.token.at
        self.operand()
        text = self.text[first : self.token.at].strip()
        return "" if text.upper() == "NULL" else text

    def _constraint(self, draft: TableDraft, name: Identifier | None, column: Identifier | None) -> bool:
        """Parse a constraint of a column or of the table, if one follows."""

        def columns() -> tuple[Identifier, ...]:
            self._refuse("NULLS", "USING")
            return self.enclosed(self.name) if column is None else (column,)

        if self.take_all("PRIMARY", "KEY"):
            self._constraints.insert(0, partial(draft.add_primary_key, name, columns()))
        elif self.take("UNIQUE"):
            self.take_all("NULLS", "DISTINCT")
            self._constraints.append(
                partial(draft.add_index, name, [*map(Element, columns())], True, is_constraint=True)
            )
        elif self.take_all("CHECK", "("):
            self._constraints.append(partial(draft.add_check, name, self.expression(), self.warnings.append))
            self.need(")")
        elif self.take_all("FOREIGN", "KEY") if column is None else self.next_is("REFERENCES"):
            own = columns()
            self.need("REFERENCES")
            add = partial(draft.add_reference, name, own, self.table_name(), self.names())
            actions = self._referential_actions()
            self._constraints.append(partial(add, **actions, **self._deferral()))
        else:
            return False
        self._count()
        self.take_all("NOT", "DEFERRABLE")
        self.take_all("INITIALLY", "IMMEDIATE")
        self._refuse("DEFERRABLE", "INITIALLY", "INCLUDE", "MATCH")
        if column is None and self.take_all("NOT", "VALID"):
            draft.advice = "; NOT VALID checks the existing rows too, so correct them first"
        return True

    def _referential_actions(self) -> dict[str, Action]:
        """Parse ON UPDATE and ON DELETE into members of ForeignKey."""
        self.take_all("MATCH", "SIMPLE")
        actions: dict[str, Action] = {}
        while self.take("ON"):
            member = f"on_{self.need('DELETE', 'UPDATE').word.lower()}"
            action = next((each for each in ACTIONS.values() if self.take_all(*each.upper().split())), None)
            if action is None or member in actions:
                raise self.wrong()
            if self.next_is("("):
                raise self.unsupported("an action with columns")
            actions[member] = action
        return actions

    def _deferral(self) -> dict[str, bool]:
        """Parse DEFERRABLE and INITIALLY DEFERRED, in any order, into members of ForeignKey."""
        deferrable = self.take("DEFERRABLE") is not None
        deferred = (
            self.take("INITIALLY") is not None and self.need("DEFERRED", "IMMEDIATE").word == "DEFERRED"
        )
        if (deferrable or deferred) and self.take_all("NOT", "DEFERRABLE"):
            raise self.error("42601", "a deferred constraint must be DEFERRABLE")
        return {
            "deferrable": self.take("DEFERRABLE") is not None or deferrable or deferred,
            "deferred": deferred,
        }

    # Indexes.

    def _create_index(self, is_unique: bool) -> list[Step]:
        self.take("CONCURRENTLY")
        is_optional = self.take_all("IF", "NOT", "EXISTS")
        name = self.name() if is_optional or not self.next_is("ON") else None
        self.need("ON")
        self.take("ONLY")
        draft = self._draft(self.table_name())
        if self.take("USING") and not self.take("BTREE"):
            raise self.unsupported("an index method other than btree")
        elements = self.enclosed(lambda: self._indexed(draft))
        included = self.enclosed(self.name) if self.take("INCLUDE") else ()
        self.take_all("NULLS", "DISTINCT")
        self._refuse("NULLS", "WITH", "TABLESPACE")
        where = self.expression() if self.take("WHERE") else None
        if name is not None and is_optional and name.text in relations_of(self._tables):
            self._ignore_index(draft, name.text, elements, where, is_unique)
            return []
        draft.add_index(name, elements, is_unique, where=where, included=included)
        return draft.alteration()

    def _ignore_index(
        self, draft: TableDraft, name: str, elements: Sequence[Element], where: Node | None, is_unique: bool
    ) -> None:
        table, columns = draft.table, [each.column.text for each in elements]
        if where or any(each.function for each in elements):
            self.warnings.append(ignored(f"relation {name!r}", "its definition was not compared"))
            return
        found: dict[str, tuple[list[tuple[str, ...]], bool]] = {
            key_name(table.name, draft.declared): ([(each,) for each in draft.declared.primary_key], True)
        }
        found |= {
            each.name: ([table.sql.shown_path(path_of(one)) for one in each.fields], each.unique)
            for each in table.indexes
        }
        found = {table.sql.index_label(each): value for each, value in found.items()}
        stored = {label: each.name for label, each in draft.columns.items()}
        if found.get(name) != ([(stored.get(each),) for each in columns], is_unique):
            wanted = f"{'unique' if is_unique else 'plain'} index on {table.label} ({', '.join(columns)})"
            self.warnings.append(ignored(f"relation {name!r}", f"it is not a {wanted}"))

    def _indexed(self, draft: TableDraft) -> Element:
        name, function, _ = element(self)
        if function and draft.column_type(name) not in _TEXTS:
            raise self.unsupported(
                f"an index on {function}() of a column that is not text or varchar", name.at
            )
        self._refuse("COLLATE")
        # With the C collation, these operator classes have the order of the usual ones.
        operators = self.take("TEXT_PATTERN_OPS", "VARCHAR_PATTERN_OPS")
        if operators and draft.column_type(name) not in _TEXTS:
            raise self.error(WRONG_TYPE, "the operator class takes only text and varchar", name.at)
        options = [operators.value] if operators else []
        if not self.take("ASC") and self.take("DESC"):
            options.append("DESC")
        usual = "FIRST" if "DESC" in options else "LAST"
        if self.take("NULLS") and (nulls := self.need("FIRST", "LAST").word) != usual:
            options.append(f"NULLS {nulls}")
        return Element(name, function, " ".join(options))

    def _drop_indexes(self) -> list[Step]:
        self.take("CONCURRENTLY")
        is_optional = self.take_all("IF", "EXISTS")
        drafts: dict[str, TableDraft] = {}
        names, cascades = self.listed(self.table_name), self._cascades()
        for name in dict.fromkeys(names):
            named = relations_named(self._tables, name.text)
            found = [each for each in named if each.kind == "index"]
            if len(found) > 1:
                raise self.error("42P09", f'several tables have an index "{name.text}"', name.at)
            for each in found or named:
                if each.is_constraint:
                    table = each.table.label
                    message = (
                        f"cannot drop index {name.text} because constraint {name.text} on table {table} "
                        f'requires it: use ALTER TABLE "{table}" DROP CONSTRAINT "{name.text}"'
                    )
                    raise self.error("2BP01", message, name.at)
            if not found and named:
                raise self.error("42809", f'"{name.text}" is not an index', name.at)
            if not found and not is_optional:
                raise self.error("42704", f'index "{name.text}" does not exist', name.at)
            for each in found:
                drafts.setdefault(each.table.name, TableDraft(each.table, self._tables)).drop_index(
                    each.name, cascades=cascades
                )
        return [step for each in drafts.values() for step in each.alteration()]


class _AnyTable(TableDraft):
    """A stand-in table for syntax checks, in which every column name resolves."""

    def column(self, name: Identifier) -> Field:
        return Field("STRING", name.text)

    def alteration(self) -> list[Step]:
        return []


class _SyntaxParser(DefinitionParser):
    def unsupported(self, what: str, at: int | None = None, advice: str = "") -> QueryInvalid:
        error = super().unsupported(what, at, advice)
        return Unparsable(str(error), error.at)

    def _draft(self, name: Identifier) -> TableDraft:
        return _AnyTable(Table.new(name.text), {})
