"""Tells catalogue queries from queries of the ledger, by the relations that they read."""

from __future__ import annotations

import re
from collections.abc import Container, Iterator
from dataclasses import dataclass

from stele.gateway.catalogue.messages import NOT_SUPPORTED, CatalogueError
from stele.gateway.catalogue.relations import RELATIONS
from stele.query.postgres.system_relations import is_lacking
from stele.query.postgres.tokens import CHANGING_COUNTERS, READING_COUNTERS, calls, spans
from stele.query.values.names import fold

_OWN_VIEWS = frozenset({"user_tables"})
"""The part of information_schema that the nodes serve."""
_FUNCTIONS = frozenset(
    [
        "col_description",
        "current_database",
        "current_schema",
        "current_schemas",
        "current_setting",
        "format_type",
        "has_any_column_privilege",
        "has_database_privilege",
        "has_schema_privilege",
        "has_table_privilege",
        "obj_description",
        "parse_ident",
        "pg_encoding_to_char",
        "pg_get_constraintdef",
        "pg_get_indexdef",
        "pg_get_keywords",
        "pg_get_serial_sequence",
        "pg_get_userbyid",
        "pg_is_in_recovery",
        "pg_table_is_visible",
        "to_regclass",
        "to_regtype",
        "version",
    ]
)
_VALUES = frozenset({"current_catalog", "current_role", "current_schema", "current_user", "session_user"})
_CASTS = frozenset({"regclass", "regtype", "regnamespace", "regproc", "regprocedure"})
_CLAUSES = frozenset(
    [
        "where",
        "group",
        "having",
        "order",
        "limit",
        "offset",
        "fetch",
        "window",
        "union",
        "intersect",
        "except",
        "for",
    ]
)
_QUERIES = ("select", "with", "table", "values")

_may_concern = re.compile(
    r"pg_|information_schema|current_(?:cat|data|role|sch|set|user)|session_user|version\s*\(|reg[cnpt]|format_type|_description"
    r"|parse_ident|_privilege",
    re.IGNORECASE,
).search
_writes = re.compile(r"\s*(?:insert|update|delete)\b", re.IGNORECASE).match
_TOKENS_MAX = 20_000
"""The approximate limit of tokens scanned to recognise a catalogue query.

A longer statement goes to the ledger, so that scanning it does not block the gateway.
"""

Token = tuple[str, str]
"""(kind, text), where kind is "word", "quoted" or "sign". Constants and operators are ("sign", "")."""
_END: Token = ("sign", "")


@dataclass
class _Level:
    """The state of the scan for FROM items, at one level of nested parentheses."""

    is_query: bool = False
    in_from: bool = False
    expects_relation: bool = False


def is_catalogue_query(statement: str, known_elsewhere: Container[str] = ()) -> bool:
    """Whether one statement is a query of the catalogue. Raises CatalogueError if it also reads a table.

    Calls of the functions in `known_elsewhere` do not count as use of the catalogue.
    """
    if _writes(statement) or not _may_concern(statement):
        return False
    tokens = _tokens(statement)
    first = next((text for kind, text in tokens if (kind, text) != ("sign", "(")), "")
    if first not in _QUERIES:
        return False
    local = set(_common_tables(tokens))
    named = [each for each in _relations(tokens) if len(each) > 1 or each[0] not in local]
    system = [each for each in named if _is_system(each)]
    if system and not all(_is_system(each) or is_lacking(".".join(each)) for each in named):
        raise CatalogueError(
            NOT_SUPPORTED, "a query cannot read both the system catalogue and tables; send two queries"
        )
    if system or named:
        return bool(system)
    is_of_counter = calls(statement, (*CHANGING_COUNTERS, *READING_COUNTERS))
    return not is_of_counter and _calls_catalogue(tokens, known_elsewhere)


def _is_system(name: tuple[str, ...]) -> bool:
    if len(name) == 1:
        # As in PostgreSQL, these hide a table of the same name, which `public.name` still reaches.
        return name[0] in RELATIONS and RELATIONS[name[0]].schema == "pg_catalog"
    return name[-2] == "pg_catalog" or (name[-2] == "information_schema" and name[-1] not in _OWN_VIEWS)


def _tokens(statement: str) -> list[Token]:
    found: list[Token] = []
    for count, (kind, value, _, _) in enumerate(spans(statement)):
        if count == 2 * _TOKENS_MAX or kind == "wrong":
            return []
        if kind == "name":
            found.append(("word", fold(value)))
        elif kind == "quoted":
            found.append((kind, value))
        elif kind != "space":
            found.append(("sign", value if kind == "mark" else ""))
    return [*found, _END]


def _is_name(token: Token) -> bool:
    return token[0] in ("word", "quoted")


def _common_tables(tokens: list[Token]) -> Iterator[str]:
    """The names that WITH defines."""
    for place, token in enumerate(tokens[:-2]):
        if token[1] in ("with", "recursive", ",") and _is_name(tokens[place + 1]):
            after = place + 2
            if tokens[after] == ("sign", "("):
                after += 1
                while _is_name(tokens[after]) or tokens[after] == ("sign", ","):
                    after += 1
                after += 1
            if [text for _, text in tokens[after : after + 2]] in (
                ["as", "("],
                ["as", "materialized"],
                ["as", "not"],
            ):
                yield tokens[place + 1][1]


def _relations(tokens: list[Token]) -> Iterator[tuple[str, ...]]:
    """The relations in FROM. A function there counts only if it reads a table, as `history` does."""
    levels = [_Level()]
    for place, token in enumerate(tokens[:-1]):
        level, before = levels[-1], tokens[place - 1]
        word = token[1] if token[0] == "word" and before not in (("sign", "."), ("word", "as")) else ""
        expected, level.expects_relation = level.expects_relation, False
        if token in (("sign", "("), ("sign", "[")):
            levels.append(_Level(in_from=expected, expects_relation=expected))
        elif token in (("sign", ")"), ("sign", "]")):
            levels = levels[:-1] or levels
        elif word in ("select", "with", "values"):
            level.is_query, level.in_from = True, False
        elif word in ("table", "join") or (
            word == "from" and level.is_query and not _compares(tokens, place)
        ):
            level.in_from = level.expects_relation = True
        elif word in _CLAUSES:
            level.in_from = False
        elif token == ("sign", ",") or (expected and word in ("only", "lateral")):
            level.expects_relation = level.in_from
        elif expected and _is_name(token):
            end = place
            while tokens[end + 1] == ("sign", ".") and _is_name(tokens[end + 2]):
                end += 2
            if tokens[end + 1] != ("sign", "(") or tokens[end][1] in ("history", "changes"):
                yield tuple([text for _, text in tokens[place : end + 1 : 2]])


def _compares(tokens: list[Token], place: int) -> bool:
    """Whether this FROM belongs to IS DISTINCT FROM."""
    return tokens[place - 1] == ("word", "distinct") and tokens[place - 2][1] in ("is", "not")


def _calls_catalogue(tokens: list[Token], ignored: Container[str]) -> bool:
    return any(
        kind == "word"
        and text not in ignored
        and (
            (text in _VALUES and before not in (("word", "as"), ("sign", ".")))
            or (text in _FUNCTIONS and after == ("sign", "("))
            or (text in _CASTS and before in (("sign", "::"), ("sign", ".")))
        )
        for before, (kind, text), after in zip(tokens, tokens[1:], tokens[2:], strict=False)
    )
