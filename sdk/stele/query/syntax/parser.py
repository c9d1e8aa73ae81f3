"""Parse statements: queries, and those that change documents, tables and indexes."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Literal, NamedTuple

from stele.format.wording import plural
from stele.query.errors import LiteralInvalid, QueryInvalid
from stele.query.syntax.definitions import DefinitionParser
from stele.query.syntax.other_databases import instead_of
from stele.query.syntax.schema import AlterTable, CreateIndex, DropIndex, DropTable, UndropTable, index_name
from stele.query.syntax.statements import QueryParser
from stele.query.syntax.tokens import TEXT_SIZE_MAX, behind_with
from stele.query.syntax.tree import (
    Assign,
    Collection,
    Define,
    Delete,
    Each,
    Explain,
    Field,
    Insert,
    Join,
    Literal_,
    Name,
    Node,
    Object,
    OnlyValue,
    PastTable,
    Path,
    Put,
    Remove,
    Returning,
    Select,
    SetOperation,
    Sort,
    Source,
    Update,
    column_names,
)
from stele.query.values.model import Literals
from stele.query.values.names import words


class Statement(NamedTuple):
    """A parsed statement, with its number of `parameters`.

    `past_tables` maps placeholder table names in `tree` to historical reads (stele.query.plan.past).
    """

    tree: Node
    parameters: int
    past_tables: Mapping[str, PastTable]


def parse(text: str, literals: Literals | None = None) -> Statement:
    """Parse a statement. Raises QueryInvalid."""
    if len(text) > TEXT_SIZE_MAX:
        raise QueryInvalid(f"a statement has at most {TEXT_SIZE_MAX} characters", text, 0)
    try:
        statement = _parsed(text, literals)
    except LiteralInvalid:
        raise
    except QueryInvalid as error:
        raise instead_of(text) or error from None
    # BEGIN alone parses as a name.
    wrong = instead_of(text) if isinstance(statement.tree, Name) else None
    if wrong is not None:
        raise wrong
    return statement


def _parsed(text: str, literals: Literals | None) -> Statement:
    parser = _StatementParser(text, literals)
    explain = parser.take("EXPLAIN")
    if parser.next_is("WITH"):
        word = behind_with(each.word for each in parser.tokens[parser.place :])
        if word in _BEGINNINGS:
            parser.common_tables()
    begin = _BEGINNINGS.get(parser.token.word)
    try:
        found = parser.statement() if begin is None else begin(parser)
        if isinstance(found, (Insert, Update, Delete)):
            found = replace(found, returning=parser.returning(found))
    except QueryInvalid as error:
        # `SLECT * FROM t` parses as a product at first.
        is_product = len(parser.tokens) > 1 and parser.tokens[1].word == "*" and parser.token.word == "FROM"
        raise (parser.misspelt(parser.tokens[0]) if is_product else None) or error from None
    if explain is not None:
        found = Explain(found, at=explain.at)
    parser.take(";")
    if parser.token.kind != "end":
        raise parser.unfinished()
    return Statement(found, parser.parameters + parser.placeholders, parser.past_tables)


class _StatementParser(QueryParser, DefinitionParser):
    # INSERT, UPDATE, DELETE.

    def insert(self) -> Node:
        at = self.need("INSERT").at
        self.need("INTO")
        table = self.name("the name of a table")
        if self.next_is("."):
            raise QueryInvalid(
                f"INSERT INTO takes a table; into a document it is FROM {table.text} AS t WHERE … "
                "INSERT INTO t.field VALUE …",
                self.text,
                self.token.at,
            )
        columns = self.column_names()
        if columns:
            values = self.rows(columns) if self.next_is("VALUES") else self.renamed(columns)
            action, conflicting = self.on_conflict()
            return Insert(table, values, None, action, conflicting=conflicting, at=at)
        if self.next_is("VALUES"):
            raise QueryInvalid(
                "VALUES needs the names of the fields before it, INSERT INTO t (a, b) VALUES (1, 2); "
                "or write VALUE {'a': 1, 'b': 2}",
                self.text,
                self.token.at,
            )
        self.take("VALUE")
        value = self.statement()
        key = self.expression() if self.take("AT") else None
        action, conflicting = self.on_conflict()
        return Insert(table, value, key, action, conflicting=conflicting, at=at)

    def on_conflict(self) -> tuple[Literal["", "NOTHING", "REPLACE", "UPDATE"], tuple[str, ...]]:
        """Parse `ON CONFLICT [(fields)] DO NOTHING`, or `REPLACE EXCLUDED` or `UPDATE EXCLUDED`."""
        if not self.take("ON"):
            return "", ()
        self.need("CONFLICT")
        names: list[str] = []
        if self.take("("):
            while not names or self.take(","):
                names.append(self.field_name().text)
            self.need(")")
        self.need("DO")
        action = self.need("NOTHING", "REPLACE", "UPDATE")
        if action.word != "NOTHING" and not self.take("EXCLUDED"):
            raise self.wrong("EXCLUDED (the new document)")
        return action.word, tuple(names)  # type: ignore[return-value]

    def column_names(self) -> list[Name]:
        """Parse the optional column names between a table and VALUES or SELECT."""
        begin = self.place
        names: list[Name] = []
        if self.take("("):
            while self.token.kind in ("name", "quoted"):
                names.append(self.field_name())
                if not self.take(","):
                    break
            if self.take(")") and self.next_is("VALUES", "SELECT", "WITH", "TABLE", "("):
                return names
        self.place = begin
        return []

    def renamed(self, columns: list[Name]) -> Node:
        """Parse the query of `INSERT INTO t (a, b) SELECT …`, renaming its columns to `columns`."""
        query = first = self.statement()
        while isinstance(first, SetOperation):
            first = first.left
        found = first.columns if isinstance(first, Select) and isinstance(first.columns, tuple) else ()
        if len(found) != len(columns) or any(each.spread for each in found):
            detail = f"{len(columns)} fields are named: select a column for each, without *"
            raise QueryInvalid(detail, self.text, query.at)
        row = Name("row", is_quoted=True, text="row", at=query.at)
        pairs = [
            (Literal_(name.text, at=name.at), Path(row, (Field(Name(other, True, text=other)),), at=name.at))
            for name, other in zip(columns, column_names(found), strict=True)
            if other is not None
        ]
        return Select(
            OnlyValue(Object(tuple(pairs), at=query.at)), Source(query, row, at=columns[0].at), at=query.at
        )

    def rows(self, columns: list[Name]) -> Node:
        """Parse `VALUES (1, 2), (3, 4)` as a bag of objects with these fields."""
        begin = self.need("VALUES")
        found: list[Node] = []
        while not found or self.take(","):
            row = self.need("(")
            values = [self.expression(), *self.rest_of_items(")")]
            if len(values) != len(columns):
                detail = f"got {plural(len(values), 'value')} for {plural(len(columns), 'field')}"
                raise QueryInvalid(detail, self.text, row.at)
            pairs = [
                (Literal_(name.text, at=name.at), value) for name, value in zip(columns, values, strict=True)
            ]
            found.append(Object(tuple(pairs), at=row.at))
        return Collection(tuple(found), is_bag=True, at=begin.at)

    def returning(self, statement: Insert | Update | Delete) -> Returning | None:
        """Parse `RETURNING [ALL | MODIFIED] [OLD | NEW] columns`."""
        begin = self.take("RETURNING")
        if begin is None:
            return None
        which = self.take("ALL", "MODIFIED")
        age = self.take("OLD", "NEW") if which is None else self.need("OLD", "NEW")
        if age is not None and self.next_is("."):
            detail = f"write RETURNING {age.word} and names without it: all are from before or after"
            raise QueryInvalid(detail, self.text, age.at)
        is_old = isinstance(statement, Delete) if age is None else age.word == "OLD"
        if age is not None and (
            is_old if isinstance(statement, Insert) else not is_old and isinstance(statement, Delete)
        ):
            has = "no document before" if is_old else "no document after"
            raise QueryInvalid(f"there is {has} this statement: write RETURNING *", self.text, age.at)
        only_modified = which is not None and which.word == "MODIFIED"
        return Returning(self.columns(), is_old, only_modified, at=begin.at)

    def update(self) -> Node:
        """`UPDATE t … SET … WHERE …`"""
        at = self.need("UPDATE").at
        source = self.table_source()
        edits = self.edits()
        others = self.sources() if self.take("FROM") else None
        where, order, limit = self.which(others)
        return Update(source, edits, where, limit, order=order, others=others, at=at)

    def update_from(self) -> Node:
        """Parse an update that starts with FROM: `FROM t, t.list AS each … WHERE … SET …`."""
        at = self.need("FROM").at
        source = self.table_source(alone=False)
        nested: list[Source] = []
        while self.take(","):
            begin = self.token.at
            found = self.source()
            if not isinstance(found, Source) or not isinstance(found.expression, Path):
                raise self.changes_one_table(begin)
            self.check_single(found.expression)
            nested.append(found)
        where = self.expression() if self.take("WHERE") else None
        return Update(source, self.edits(), where, self.limit(), tuple(nested), at=at)

    def delete(self) -> Node:
        at = self.need("DELETE").at
        self.need("FROM")
        source = self.table_source()
        others = self.sources() if self.take("USING") else None
        where, order, limit = self.which(others)
        return Delete(source, where, limit, order=order, others=others, at=at)

    def table_source(self, *, alone: bool = True) -> Source:
        """Parse the table to change: `t [[AS] name] [BY key]`.

        Unless `alone`, other sources may follow.
        """
        table = self.name("the name of a table")
        if any(table.matches(each.name.text) for each in self.named_queries):
            detail = f"{table.text} is a query of WITH here: name a table, and give the query another name"
            raise QueryInvalid(detail, self.text, table.at)
        token = self.token
        has_alias = token.kind == "quoted" or (token.kind == "name" and token.word not in _BEHIND_TABLE)
        name = self.name() if self.take("AS") or has_alias else None
        key = self.name() if self.take("BY") else None
        if self.next_is("JOIN", "INNER", "LEFT", "RIGHT", "FULL", "CROSS") or (alone and self.next_is(",")):
            raise self.changes_one_table(self.token.at)
        is_exact = self.literals.are_exact
        return Source(table, name, None, key, is_exact=is_exact, is_implied=name is None, at=table.at)

    def changes_one_table(self, at: int) -> QueryInvalid:
        return QueryInvalid(
            "a statement changes one table; read others in subqueries, (SELECT …)", self.text, at
        )

    def which(self, others: Source | Join | None) -> tuple[Node | None, tuple[Sort, ...], Node | None]:
        where = self.expression() if self.take("WHERE") else None
        if others is not None and self.next_is("ORDER"):
            detail = "ORDER BY takes no other tables here: read them in a subquery of WHERE"
            raise QueryInvalid(detail, self.text, self.token.at)
        return where, self.order(), self.limit()

    def limit(self) -> Node | None:
        return self.expression() if self.take("LIMIT") else None

    def edits(self) -> tuple[Assign | Remove | Put, ...]:
        found: list[Assign | Remove | Put] = []
        while (token := self.take("SET", "REMOVE", "INSERT")) is not None:
            if token.word == "INSERT":
                self.need("INTO")
                target = self.target()
                self.need("VALUE")
                value = self.expression()
                found.append(Put(target, value, self.expression() if self.take("AT") else None, at=token.at))
                continue
            while True:
                target = self.target()
                if token.word == "SET":
                    self.need("=")
                    found.append(Assign(target, self.expression(), at=target.at))
                else:
                    found.append(Remove(target, at=target.at))
                if not self.take(","):
                    break
        if not found:
            raise self.wrong("SET, REMOVE or INSERT INTO")
        return tuple(found)

    def target(self) -> Name | Path:
        """Parse the path of the field to edit."""
        root = self.name("the name of a field")
        found = self.steps(root)
        if not isinstance(found, Path):
            return root
        self.check_single(found)
        return found

    def check_single(self, path: Path) -> None:
        each = next((step for step in path.steps if isinstance(step, Each)), None)
        if each is not None:
            raise QueryInvalid("* names no single field: change one at a time", self.text, each.at)

    # CREATE, ALTER, DROP, UNDROP.

    def create(self) -> Node:
        at = self.need("CREATE").at
        unique = self.take("UNIQUE") is not None
        provable = self.take("PROVABLE") is not None
        if not (unique or provable) and self.take("TABLE"):
            return Define(self.create_table(), at=at)
        self.need("INDEX")
        is_optional = self.take_all("IF", "NOT", "EXISTS")
        name = "" if self.next_is("ON") else self.name("ON, or a name for the index").text
        self.need("ON")
        table = self.name("the name of a table")
        self.need("(")
        fields = self.listed(self.field_path)
        if self.next_is("ASC", "DESC"):
            raise QueryInvalid("an index has no direction: queries read it in both", self.text, self.token.at)
        self.need(")")
        summed = self.summed_field(provable=provable)
        name = name or index_name(fields, provable=provable, sum=summed)
        change = CreateIndex(table.text, name, fields, unique, provable, summed, is_optional)
        return Define(change, table, at=at)

    def summed_field(self, *, provable: bool) -> str | None:
        """Parse `SUM (amount)`, if it follows."""
        word = self.take("SUM")
        if word is None:
            return None
        if not provable:
            raise QueryInvalid(
                "only a provable index has sums: write CREATE PROVABLE INDEX", self.text, word.at
            )
        self.need("(")
        found = self.field_path()
        if self.next_is(","):
            raise QueryInvalid("an index sums one field: create one for each", self.text, self.token.at)
        self.need(")")
        return found

    def alter(self) -> Node:
        at = self.token.at
        table, _, write_once = self.alter_table()
        return Define(AlterTable(table.text, self.text[at:], write_once), table, at=at)

    def field_path(self) -> str:
        """Parse a path such as `address.city`.

        The result has quotes only around names that need them.
        """
        names = [self.field_name().text]
        while self.take("."):
            names.append(self.field_name().text)
        return ".".join(
            name if name.isidentifier() else '"' + name.replace('"', '""') + '"' for name in names
        )

    def drop(self) -> Node:
        at = self.need("DROP").at
        if self.need("TABLE", "INDEX").word == "TABLE":
            is_optional = self.take_all("IF", "EXISTS")
            table = self.name("the name of a table")
            return Define(DropTable(table.text, is_optional), table, at=at)
        is_optional = self.take_all("IF", "EXISTS")
        index = self.name("the name of an index").text
        self.need("ON")
        table = self.name("the name of a table")
        self.purge()
        return Define(DropIndex(table.text, index, is_optional), table, at=at)

    def purge(self) -> None:
        """Parse `WITH (purge = true)`, which QLDB's clients send.

        Indexes are always removed at once.
        """
        if self.take("WITH"):
            self.need("(")
            self.need("PURGE")
            self.need("=")
            self.need("TRUE", "FALSE")
            self.need(")")

    def undrop(self) -> Node:
        at = self.need("UNDROP").at
        self.need("TABLE")
        return Define(UndropTable(self.name("the id of a table, in double quotes").text), at=at)


_BEHIND_TABLE = words(
    "AS BY SET REMOVE INSERT WHERE LIMIT JOIN INNER LEFT RIGHT FULL CROSS ORDER GROUP AT RETURNING ON USING"
)
_BEGINNINGS: dict[str, Callable[[_StatementParser], Node]] = {
    "INSERT": _StatementParser.insert,
    "UPDATE": _StatementParser.update,
    "FROM": _StatementParser.update_from,
    "DELETE": _StatementParser.delete,
    "CREATE": _StatementParser.create,
    "ALTER": _StatementParser.alter,
    "DROP": _StatementParser.drop,
    "UNDROP": _StatementParser.undrop,
}
