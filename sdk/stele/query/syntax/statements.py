"""Parse queries: SELECT with its clauses, joins, and set operators."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from difflib import get_close_matches
from itertools import accumulate
from typing import Literal, NamedTuple, TypeVar

from stele.query.errors import QueryInvalid
from stele.query.syntax.expressions import MEANT, PREDICATE_POWER, WINDOW_FUNCTIONS, Parser
from stele.query.syntax.recursion import Recursion
from stele.query.syntax.tokens import Token
from stele.query.syntax.tree import (
    Aggregate,
    Binding,
    Call,
    Collection,
    Column,
    Each,
    Field,
    Frame,
    FrameBound,
    GroupKey,
    Index,
    Join,
    Literal_,
    Name,
    Node,
    Object,
    OnlyValue,
    PastTable,
    Path,
    Pivot,
    Select,
    SetOperation,
    Sort,
    Source,
    Star,
    Window,
    column_names,
    is_among,
    sources_in,
)
from stele.query.syntax.unions import balanced
from stele.query.values.model import Literals
from stele.query.values.names import COLUMNS, COMMITTED, fold, words

QUERIES_NAMED_MAX = 200
"""Maximum number of queries after inlining WITH queries, which may be nested."""


_Item = TypeVar("_Item")


class _NamedQuery(NamedTuple):
    """A common table expression. `size` is 1 plus the number of WITH queries inlined in it.

    `is_closed`: it is defined at the top level, so it cannot refer to the query that uses it.
    """

    name: Name
    query: Node
    size: int
    is_closed: bool


class QueryParser(Parser):
    def __init__(self, text: str, literals: Literals | None = None) -> None:
        super().__init__(text, literals)
        self.named_queries: list[_NamedQuery] = []
        self.queries_named = 0
        """How many WITH queries have been inlined at their references so far, counting nested ones."""

    def unfinished(self) -> QueryInvalid:
        """The error for text after a statement. It often follows a misspelt word."""
        before = self.misspelt(self.tokens[self.place - 1])
        return before or self.misspelt(self.tokens[0]) or self.wrong("the end of the statement")

    def misspelt(self, token: Token) -> QueryInvalid | None:
        near = get_close_matches(token.word, ("SELECT", *MEANT), 1, 0.75) if token.word.isalpha() else []
        if not near or near[0] == token.word:
            return None
        message = f"{token.value!r} is not a keyword; did you mean {near[0]}?"
        return QueryInvalid(message, self.text, token.at)

    def statement(self) -> Node:
        """Parse a query or expression, or several joined by set operators."""
        self.enter()
        named_around = len(self.named_queries)
        is_named = self.next_is("AS", ahead=2) and self.next_is("(", ahead=3)
        if self.next_is("WITH") and (is_named or self.next_is("(", ahead=2) or self.is_recursive()):
            self.common_tables()
        terms = [self.query_term()]
        joined: list[SetOperation] = []
        """UNION and EXCEPT between the terms. INTERSECT binds more tightly, as in SQL."""
        tail = None
        while (operator := self.set_operator()) is not None:
            kind, is_bag, at = operator
            which = self.take("ALL", "DISTINCT")
            keep_all = which is not None and which.word == "ALL"
            is_open = self.next_is("SELECT")
            right = self.query_term()
            if is_open and isinstance(right, Select) and not self.next_is(*_SET_OPERATORS):
                # As in SQL, ORDER BY, LIMIT and OFFSET at the end apply to the whole.
                tail, right = right, replace(right, order=(), limit=None, offset=None)
            found = SetOperation(kind, terms[-1], right, keep_all, is_bag, at=at)
            if kind == "intersect":
                terms[-1] = found
            else:
                terms.append(right)
                joined.append(found)
        left = terms[0]
        for operation, right in zip(joined, terms[1:], strict=True):
            left = replace(
                operation, left=balanced(left) if len(terms) > _NESTED_PARTS_MAX else left, right=right
            )
        if tail is not None and isinstance(left, SetOperation):
            left = replace(left, order=tail.order, limit=tail.limit, offset=tail.offset)
        if isinstance(left, (Select, SetOperation)) and self.next_is("ORDER", "LIMIT", "OFFSET"):
            if left.order or left.limit or left.offset:
                raise self.wrong("the end of a query that has its order and its limits")
            order, (limit, offset) = self.order(), self.bounds()
            left = replace(left, order=order, limit=limit, offset=offset)
        del self.named_queries[named_around:]  # The names of WITH are valid only in its own query.
        self.depth -= 1
        return left

    def is_recursive(self) -> bool:
        """Whether RECURSIVE follows as a keyword. It can also be the name of a query."""
        return self.next_is("RECURSIVE", ahead=1) and not self.next_is("AS", "(", ahead=2)

    def common_tables(self) -> None:
        """Parse `WITH [RECURSIVE] name AS (SELECT …), …`."""
        is_recursive, first = self.is_recursive(), len(self.named_queries)
        self.need("WITH")
        self.place += is_recursive
        while True:
            name = self.name("the name of a query")
            names = self.column_list()
            self.need("AS")
            self.need("(")
            before = self.queries_named
            if is_recursive:
                query = self.recursive_query(name, names, self.named_queries[first:])
            else:
                query = self.with_names(self.statement(), names)
            self.need(")")
            size = 1 + self.queries_named - before
            self.named_queries.append(_NamedQuery(name, query, size, is_closed=self.depth <= 1))
            if not self.take(","):
                return

    def recursive_query(self, name: Name, names: tuple[Name, ...], earlier: list[_NamedQuery]) -> Node:
        """Parse the body of a WITH RECURSIVE query."""
        for each in sources_in(tuple([each.query for each in earlier])):
            if isinstance(each.expression, Name) and each.expression.matches(name.text):
                detail = f"{name.text} is a later query of WITH RECURSIVE: define it before its use"
                raise QueryInvalid(detail, self.text, each.at)
        recursion = Recursion(name, self.text, self.with_names)
        self.named_queries.append(_NamedQuery(name, recursion.working_table, 0, is_closed=False))
        query = self.statement()
        self.named_queries.pop()
        return recursion.of(query, names)

    def primary(self) -> Node:
        found = super().primary()
        if isinstance(found, Name) and any(found.matches(each.name.text) for each in self.named_queries):
            return replace(found, is_query=True)
        return found

    def named_query(self, expression: Node) -> _NamedQuery | None:
        """Look up the WITH query that `expression` names, or return None.

        Each use inlines the query. Raises QueryInvalid beyond QUERIES_NAMED_MAX inlined queries.
        """
        if isinstance(expression, Name) and not expression.scoped:
            for each in reversed(self.named_queries):
                if expression.matches(each.name.text):
                    self.queries_named += each.size
                    if self.queries_named > QUERIES_NAMED_MAX:
                        detail = f"names of WITH stand for more than {QUERIES_NAMED_MAX} queries"
                        raise QueryInvalid(detail, self.text, expression.at)
                    return each
        return None

    def set_operator(self) -> tuple[Literal["union", "intersect", "except"], bool, int] | None:
        is_bag = self.next_is("OUTER") and self.next_is(*_SET_OPERATORS[1:], ahead=1)
        if is_bag:
            self.place += 1
        found = self.take(*_SET_OPERATORS[1:])
        if found is None:
            return None
        return found.word.lower(), is_bag, found.at  # type: ignore[return-value]

    def query_term(self) -> Node:
        if self.next_is("SELECT", "PIVOT"):
            return self.select()
        if self.next_is("VALUES"):
            return self.values()
        if self.next_is("TABLE") and self.tokens[self.place + 1].kind in ("name", "quoted"):
            at = self.need("TABLE").at
            table = self.steps(self.name("the name of a table"))
            # Receipts are verified by running their statements again, so TABLE must still read the table.
            source = Source(table, ignores_with=self.named_query(table) is not None, at=at)
            return Select(Star(at=at), source, at=at)
        return self.operations()

    def values(self) -> Node:
        """Parse `VALUES (1, 2), (3, 4)` as a bag of arrays."""
        at = self.need("VALUES").at
        return Collection(self.listed(self.row), is_bag=True, at=at)

    def row(self) -> Node:
        """Parse a row of VALUES. Here `(7)` is a one-column row, not a number in parentheses."""
        begin, at = self.place, self.token.at
        found = self.expression()
        depths = accumulate(
            (each.word == "(") - (each.word == ")") for each in self.tokens[begin : self.place - 1]
        )
        is_enclosed = self.tokens[begin].word == "(" and all(depths)
        if is_enclosed and not (isinstance(found, Collection) and found.at == at):
            return Collection((found,), is_row=True, at=at)
        return found

    def collection_operand(self) -> Node:
        return _single_values(super().collection_operand())

    def select(self) -> Select:
        self.enter()
        begin = self.need("SELECT", "PIVOT")
        distinct = False
        if begin.word == "PIVOT":
            value = self.expression()
            self.need("AT")
            columns: tuple[Column, ...] | Star | OnlyValue | Pivot = Pivot(
                value, self.expression(), at=begin.at
            )
        else:
            found = self.take("DISTINCT", "ALL")
            distinct = found is not None and found.word == "DISTINCT"
            columns = self.columns()
        exclude = self.listed(self.excluded) if self.take("EXCLUDE") else ()
        source = self.sources() if self.take("FROM") else None
        let = self.listed(self.binding) if self.take("LET") else ()
        where = self.expression() if self.take("WHERE") else None
        group, group_name = self.group()
        having = self.expression() if self.take("HAVING") else None
        order, (limit, offset) = self.order(), self.bounds()
        self.depth -= 1
        return Select(
            columns,
            source,
            distinct,
            where,
            group,
            group_name,
            having,
            order,
            limit,
            offset,
            let,
            exclude,
            at=begin.at,
        )

    def listed(self, item: Callable[[], _Item]) -> tuple[_Item, ...]:
        """Parse one or more items with commas between them."""
        found = [item()]
        while self.take(","):
            found.append(item())
        return tuple(found)

    def excluded(self) -> Path:
        path = self.steps(self.name("a variable of FROM"))
        if not isinstance(path, Path):
            raise self.wrong("the path of a field, as in t.a")
        for each in path.steps:
            if isinstance(each, Index) and not isinstance(each.key, Literal_):
                raise QueryInvalid("EXCLUDE takes literals in brackets", self.text, each.at)
        return path

    def binding(self) -> Binding:
        at = self.token.at
        expression = self.expression()
        self.need("AS")
        return Binding(expression, self.name(), at=at)

    def columns(self) -> tuple[Column, ...] | Star | OnlyValue:
        token = self.token
        if self.take("*"):
            if self.next_is(","):
                raise QueryInvalid("* must be alone: name the columns, or write x.*", self.text, token.at)
            return Star(at=token.at)
        if token.word == "VALUE" and self.begins_expression(self.tokens[self.place + 1]):
            self.place += 1
            return OnlyValue(self.expression(), at=token.at)
        return self.listed(self.column)

    def begins_expression(self, token: Token) -> bool:
        """Whether `token` can begin an expression, which makes a VALUE before it a keyword."""
        if token.kind == "operator":
            return token.word in ("(", "[", "{", "<<", "-", "+", "?", "@")
        return token.kind != "end" and token.word not in ("FROM", "AS", "WHERE", *_CLAUSES - {"CASE", "NOT"})

    def column(self) -> Column:
        at = self.token.at
        if self.next_is("*"):
            raise QueryInvalid("* must be alone: name the columns, or write x.*", self.text, at)
        if self.take_all("(", ")"):
            raise QueryInvalid("a column cannot be empty", self.text, at)
        expression = self.expression()
        # A path ends with ")" only if the whole of it is in parentheses.
        if (
            not isinstance(expression, Path)
            or self.tokens[self.place - 1].word == ")"
            or not any(isinstance(each, Each) for each in expression.steps)
        ):
            return Column(expression, self.alias("AS"), at=at)
        *steps, last = expression.steps
        if last != Each(of_object=True) or not all(isinstance(each, Field) for each in steps):
            detail = "a column with a wildcard in its path needs parentheses, (a[*].b); x.* has names only"
            raise QueryInvalid(detail, self.text, at)
        root = Path(expression.root, tuple(steps), at=at) if steps else expression.root
        return Column(root, spread=True, at=at)

    def alias(self, word: str) -> Name | None:
        """Parse `AS name`, or the name alone."""
        if self.take(word):
            return self.name()
        token = self.token
        if token.word in ("RETURNING", "REMOVE", "INSERT"):
            # They are names unless the rest of their clause follows.
            following = self.tokens[self.place + 1]
            if following.word == "*" or self.begins_expression(following):
                return None
        is_name = token.kind == "quoted" or (token.kind == "name" and token.word not in _CLAUSES)
        return self.name() if is_name else None

    def call(self, token: Token) -> Node:
        if token.word == "STRING_AGG":
            return self.string_agg(token)
        found = super().call(token)
        if self.next_is("OVER") and self.next_is("(", ahead=1):
            return self.window(found)
        if token.word in WINDOW_FUNCTIONS:
            raise self.wrong(f"OVER (ORDER BY …) after {token.word}")
        return found

    def string_agg(self, token: Token) -> Node:
        """`STRING_AGG([DISTINCT] value, delimiter [ORDER BY …])`"""
        self.place += 2
        self.enter()
        which = self.take("DISTINCT", "ALL")
        distinct = which is not None and which.word == "DISTINCT"
        value = self.expression()
        if not self.take(","):
            raise self.wrong("a delimiter, as in STRING_AGG(name, ', ')")
        given = value, self.expression()
        sorts = self.order()
        self.need(")")
        for sort in sorts:
            if distinct and not is_among(sort.expression, given):
                raise QueryInvalid(
                    "with DISTINCT, STRING_AGG can only be ordered by its value", self.text, sort.at
                )
        argument = self.filtered(Collection((*given, *[sort.expression for sort in sorts]), at=token.at))
        self.depth -= 1
        if self.next_is("OVER") and self.next_is("(", ahead=1):
            raise QueryInvalid("STRING_AGG takes no OVER: write GROUP BY", self.text, self.token.at)
        order = [
            (each.descending, each.descending if each.nulls_first is None else each.nulls_first)
            for each in sorts
        ]
        return Aggregate("STRING_AGG", argument, distinct, tuple(order), at=token.at)

    def window(self, call: Node) -> Window:
        """Parse `OVER (PARTITION BY … ORDER BY … ROWS …)`."""
        self.place += 2
        arguments: tuple[Node, ...]
        if isinstance(call, Aggregate) and not call.distinct:
            arguments = () if call.argument is None else (call.argument,)
        elif isinstance(call, Call) and call.function in WINDOW_FUNCTIONS:
            arguments = call.arguments
        else:
            names = ", ".join(sorted(WINDOW_FUNCTIONS))
            message = f"OVER follows {names}, or an aggregate without DISTINCT"
            raise QueryInvalid(message, self.text, call.at)
        partition: tuple[Node, ...] = ()
        if self.take("PARTITION"):
            self.need("BY")
            partition = self.listed(self.expression)
        order = self.order()
        frame = self.frame() if self.next_is("ROWS", "RANGE", "GROUPS") else None
        self.need(")")
        return Window(call.function, arguments, partition, order, frame, at=call.at)

    def frame(self) -> Frame:
        """Parse `ROWS BETWEEN … AND …`, or `ROWS …`, which ends at the current row."""
        unit = self.need("ROWS", "RANGE", "GROUPS")
        if not self.take("BETWEEN"):
            end = FrameBound(Literal_(0), at=unit.at)
            return Frame(unit.word, self.frame_bound(), end, at=unit.at)
        start = self.frame_bound()
        self.need("AND")
        return Frame(unit.word, start, self.frame_bound(is_end=True), at=unit.at)

    def frame_bound(self, *, is_end: bool = False) -> FrameBound:
        at = self.token.at
        if self.take_all("CURRENT", "ROW"):
            return FrameBound(Literal_(0), at=at)
        if self.take("UNBOUNDED"):
            return FrameBound(
                None, self.need("FOLLOWING" if is_end else "PRECEDING").word == "FOLLOWING", at=at
            )
        distance = self.expression(PREDICATE_POWER)
        return FrameBound(distance, self.need("PRECEDING", "FOLLOWING").word == "FOLLOWING", at=at)

    # FROM.

    def sources(self) -> Source | Join:
        left = self.joined()
        while (comma := self.take(",")) is not None:
            left = Join("inner", left, self.joined(), at=comma.at)
        return left

    def joined(self) -> Source | Join:
        left = self.source()
        while True:
            at = self.token.at
            place = self.place
            found = self.take("INNER", "LEFT", "RIGHT", "FULL")
            kind = "inner" if found is None else found.word.lower()
            if (found is None and self.next_is("CROSS", "JOIN", ahead=1)) or kind != "inner":
                # In PartiQL, OUTER alone is FULL OUTER.
                kind = "full" if self.take("OUTER") and found is None else kind
            is_cross = self.take("CROSS") is not None
            if self.place == place and not self.next_is("JOIN"):
                return left
            self.need("JOIN")
            right = self.source()
            if not is_cross and not self.take("ON"):
                raise self.wrong("ON and a condition, as in ON a.id = b.id")
            left = Join(kind, left, right, None if is_cross else self.expression(), at=at)  # type: ignore[arg-type]

    def source(self) -> Source | Join:
        at = self.token.at
        is_lateral = self.take("LATERAL") is not None
        if self.next_is("(") and self.holds_join():
            self.need("(")
            self.enter()
            inner = self.joined()
            self.depth -= 1
            self.need(")")
            return inner
        unpivot = self.take("UNPIVOT") is not None
        source = self.expression()
        named = self.named_query(source)
        expression, own_name = self.table_of_past(source if named is None else named.query, at)
        if expression is not source and isinstance(source, Name):
            own_name = own_name or source
        name = self.alias("AS")
        expression = self.with_names(expression, self.column_list() if name else ())
        place = self.name() if self.take("AT") else None
        key = self.name() if self.take("BY") else None
        return Source(
            expression,
            name or own_name,
            place,
            key,
            unpivot,
            is_exact=self.literals.are_exact,
            is_implied=name is None,
            is_closed=named is not None and named.is_closed,
            is_lateral=is_lateral,
            at=at,
        )

    def column_list(self) -> tuple[Name, ...]:
        """Parse the optional column list after an alias, as in `AS x (a, b)`."""
        if not self.take("("):
            return ()
        names = self.listed(self.name)
        self.need(")")
        return names

    def with_names(self, query: Node, names: tuple[Name, ...]) -> Node:
        """Rename the first columns of a query or of VALUES."""
        if not names:
            return query
        first, at = query, names[0].at
        while isinstance(first, SetOperation):
            first = first.left
        if isinstance(query, Collection):
            rows = [each.items for each in query.items if isinstance(each, Collection)]
            if [*map(len, rows)] == [len(names)] * len(query.items):
                keys = [Literal_(each.text, at=each.at) for each in names]
                return replace(
                    query, items=tuple([Object(tuple(zip(keys, each, strict=True)), at=at) for each in rows])
                )
        columns = first.columns if isinstance(first, Select) and isinstance(first.columns, tuple) else ()
        if len(columns) < len(names) or any(each.spread for each in columns):
            detail = f"{len(names)} columns are named: give a query or VALUES with one for each, without *"
            raise QueryInvalid(detail, self.text, at)
        row = Name("row", is_quoted=True, text="row", at=at)
        before = [Name(each or "", is_quoted=True, text=each or "", at=at) for each in column_names(columns)]
        renamed = [
            Column(Path(row, (Field(old),), at=at), new, at=new.at)
            for old, new in zip(before, (*names, *before[len(names) :]), strict=True)
        ]
        return Select(tuple(renamed), Source(query, row, at=at), at=at)

    def table_of_past(self, expression: Node, at: int) -> tuple[Node, Name | None]:
        """Register a source such as `history(t)` in `past_tables`, parsing any `AS OF`.

        Return the expression to use for the source, and its default alias.
        """
        found, name = None, None
        match expression:
            case Call(function="HISTORY", arguments=(table, *moments)) if len(moments) <= 2:
                found = PastTable(table, tuple(moments), is_history=True, at=table.at)
                name = table if isinstance(table, Name) else None
            case Call(function="HISTORY"):
                detail = (
                    "history takes a table, and optionally a start and an end: history(t, '2026-12-22', 17)"
                )
                raise QueryInvalid(detail, self.text, expression.at)
            case Call(function="CHANGES", arguments=bounds):
                if len(bounds) > 2:
                    detail = "changes takes optionally a start and an end: changes('2026-12-22', 17)"
                    raise QueryInvalid(detail, self.text, expression.at)
                found = PastTable(None, tuple(bounds), is_changes=True, at=at)
                name = Name("changes", text="changes")
            case Path(
                root=Name(folded="information_schema"), steps=(Field(name=Name(folded="user_tables")),)
            ):
                found = PastTable(None, at=at)
                name = Name("user_tables", text="user_tables")
            case Path(root=Name(folded="information_schema"), steps=(Field(name=Name(folded="columns")),)):
                found = PastTable(Literal_(COLUMNS), at=at)
                name = Name("columns", text="columns")
            case Name(text=text) if text.startswith(COMMITTED):
                table_name = text.removeprefix(COMMITTED)
                table = Name(fold(table_name), text=table_name, at=at)
                found, name = PastTable(table, is_committed=True, at=at), expression
        is_as_of = self.next_is("AS") and self.next_is("OF", ahead=1)
        of_source = is_as_of and self.next_is("SOURCE", ahead=2) and self.next_is("TIME", ahead=3)
        if of_source or (is_as_of and self.next_is("SEQ", "TIME", ahead=2)):
            if found is None and isinstance(expression, Name):
                found, name = PastTable(expression, at=at), expression
            if found is None or found.is_history or found.is_changes:
                raise self.wrong("the name of a table before AS OF", self.tokens[self.place - 1])
            self.place += 4 if of_source else 3
            found = replace(found, moments=(self.expression(),), is_source_time=of_source)
        if found is None:
            return expression, None
        text = " ".join(self.text[at : self.token.at].split())
        if self.past_tables.get(text, found) != found:
            text = f"{text} {len(self.past_tables)}"
        self.past_tables[text] = found
        return Name(text, is_quoted=True, text=text, at=at), name

    def holds_join(self) -> bool:
        """Whether the parentheses at this position contain a join rather than a value."""
        is_query: list[bool] = []
        for token in self.tokens[self.place :]:
            if token.word in ("(", "[", "{", "<<"):
                is_query.append(False)
            elif token.word in (")", "]", "}", ">>"):
                is_query.pop()
                if not is_query:
                    return False
            elif token.word in ("SELECT", "PIVOT"):
                is_query[-1] = True
            elif token.word == "JOIN" and not any(is_query):
                return True
        return False

    # Clauses.

    def group(self) -> tuple[tuple[GroupKey, ...] | None, Name | None]:
        if not self.take("GROUP"):
            return None, None
        if self.take("ALL"):
            return (), self.name() if self.take("AS") else None
        self.take("PARTIAL")
        self.need("BY")
        keys = self.listed(self.group_key)
        name = None
        if self.take("GROUP"):
            self.need("AS")
            name = self.name()
        return keys, name

    def group_key(self) -> GroupKey:
        at = self.token.at
        expression = self.expression()
        return GroupKey(expression, self.name() if self.take("AS") else None, at=at)

    def order(self) -> tuple[Sort, ...]:
        """Parse an optional ORDER BY."""
        if not self.take("ORDER"):
            return ()
        self.need("BY")
        return self.listed(self.sort)

    def sort(self) -> Sort:
        at = self.token.at
        expression = self.expression()
        direction = self.take("ASC", "DESC")
        nulls = self.need("FIRST", "LAST").word == "FIRST" if self.take("NULLS") else None
        return Sort(expression, direction is not None and direction.word == "DESC", nulls, at=at)

    def bounds(self) -> tuple[Node | None, Node | None]:
        limit = self.expression() if self.take("LIMIT") else None
        if limit is not None and self.depth <= _DEPTH_OF_WHOLE and self.take(","):
            return self.expression(), limit  # MySQL's LIMIT offset, count.
        offset = self.expression() if self.take("OFFSET") else None
        if offset is not None and limit is None and self.next_is("LIMIT"):
            raise QueryInvalid("LIMIT stands before OFFSET", self.text, self.token.at)
        return limit, offset


def _single_values(node: Node) -> Node:
    """Unwrap one-column rows, so that `IN (VALUES (1), (2))` means `IN (1, 2)`."""
    if isinstance(node, SetOperation):
        return replace(node, left=_single_values(node.left), right=_single_values(node.right))
    if not isinstance(node, Collection):
        return node
    items = [
        each.items[0] if isinstance(each, Collection) and each.is_row and len(each.items) == 1 else each
        for each in node.items
    ]
    return replace(node, items=tuple(items))


_NESTED_PARTS_MAX = 100
"""A UNION of more parts is regrouped. That can change how unlike columns get their names and types."""

_DEPTH_OF_WHOLE = 2
"""The nesting depth of the top-level query. Only there is `LIMIT a, b` allowed: deeper, it is ambiguous."""

_SET_OPERATORS = ("OUTER", "UNION", "INTERSECT", "EXCEPT")

_CLAUSES = words(
    "AS AT BY CROSS ELSE END EXCEPT EXCLUDE FROM FULL GROUP HAVING INNER INTERSECT JOIN LEFT LET LIMIT "
    "OFFSET ON ORDER OUTER RIGHT THEN UNION WHEN WHERE AND OR NOT IN IS LIKE BETWEEN ASC DESC NULLS SET"
)
"""Words that end an expression where a name could follow."""
