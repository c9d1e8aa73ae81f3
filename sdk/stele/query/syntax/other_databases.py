"""Statements of other databases that Stele does not have, and what to write in place of them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from stele.query.errors import QueryInvalid
from stele.query.syntax.renaming import MOVE, renaming_steps
from stele.query.syntax.schema import Table, quoted
from stele.query.syntax.tokens import spans, tokenize
from stele.rules.declaration import folded

SHOWN_LENGTH_MAX = 1_000
"""Characters of a statement up to which the error shows it in its valid form."""

_Parts = Mapping[str, str]


class _Form(NamedTuple):
    """`instead` may name the parts of `statement`. Without a result, the form does not apply."""

    statement: re.Pattern[str]
    instead: str | Callable[[_Parts], str | None]
    remark: str


class Instead(NamedTuple):
    """A statement to write, empty if there is none, and a remark."""

    statement: str
    remark: str


def instead_of(text: str) -> Iterator[Instead]:
    """What to write in place of an invalid statement, with its own names: the best first."""
    if len(text) > SHOWN_LENGTH_MAX:
        return
    text = _bare(text)
    for form in _FORMS:
        found = form.statement.fullmatch(text)
        if found is not None:
            named = {name: (value or "").strip() for name, value in found.groupdict().items()}
            made = form.instead(named) if callable(form.instead) else form.instead.format_map(named)
            if made is not None:
                yield Instead(made.strip(), form.remark)


def instead_of_renaming(text: str, tables: Iterable[Table]) -> QueryInvalid | None:
    """The error for RENAME COLUMN in one of these tables, with the statements that keep the field's rules."""
    found = _RENAME.statement.fullmatch(_bare(text)) if len(text) <= SHOWN_LENGTH_MAX else None
    if found is None:
        return None
    name, old, new = (found[each].strip('"') for each in "tcd")
    named = [each for each in tables if folded(each.name) == folded(name) and not each.is_dropped]
    if not named:
        return None
    steps = "; ".join(renaming_steps(max(named, key=lambda each: each.name == name), old, new))
    return QueryInvalid(f"to rename a field, repeating the UPDATE {_REPEATED}, write {steps}", text, 0)


def _bare(text: str) -> str:
    """A statement with single spaces, and without a final semicolon."""
    parts = [" " if kind == "space" else text[begin:end] for kind, begin, end in spans(text)]
    return "".join(parts).strip().removesuffix(";").rstrip()


_PART = re.compile(r"<(?P<any>\w+)…>|<(?P<name>\w+)>|\[(?P<optional>\w+)\]|(?P<word>\w+)|(?P<sign>[^\s\w])")
_PATTERNS = {
    "any": r")(?> ?(?P<{}>.*?)",
    "name": r' ?(?P<{}>"[^"]+"|[\w$]+)',
    "optional": r"(?: ?\b{}\b)?",
    "word": r" ?\b{}\b",
    "sign": r" ?\{}",
}
"""Any text ends where the words behind it come first: the atomic groups keep the search linear."""


def _form(statement: str, instead: str | Callable[[_Parts], str | None] = "", remark: str = "") -> _Form:
    """`<t>` is a name, `<t…>` any text, and `[WORD]` an optional word."""
    parts = [
        _PATTERNS[str(found.lastgroup)].format(found[str(found.lastgroup)])
        for found in _PART.finditer(statement)
    ]
    return _Form(re.compile(f"(?>{''.join(parts)}\\Z)", re.IGNORECASE | re.DOTALL), instead, remark)


def _with_key(action: str) -> Callable[[_Parts], str | None]:
    """An INSERT that states the document's key: the value of the column `key`, or else of the first one.

    None if the statement has `edits` that set other fields or values than those that it inserts.
    """

    def made(parts: _Parts) -> str | None:
        names = [each.strip('"') for each in _items(parts["columns"])]
        values = _items(parts["values"])
        fields = ", ".join(f"'{name}': {value}" for name, value in zip(names, values, strict=False))
        wanted = parts.get("key", "").strip('"')
        column = names.index(wanted) if wanted in names[: len(values)] else 0
        inserted = dict(zip(names, values, strict=False))
        if "edits" in parts and not _sets_all(parts["edits"], inserted, names[column]):
            return None
        key = values[column]
        key = f"'{key}'" if re.fullmatch(r"[-+]?\d[\w.]*", key) else key
        return f"INSERT INTO {parts['t']} VALUE {{{fields}}} AT {key} ON CONFLICT DO {action}"

    return made


def _sets_all(edits: str, inserted: Mapping[str, str], key: str) -> bool:
    """Whether `a = excluded.a, …` or `a = VALUES(a), …` sets all inserted fields except the key."""
    found = set()
    for each in _items(edits):
        name, _, value = (part.strip() for part in each.partition("="))
        name = name.strip('"')
        new = (f"excluded.{name}".lower(), f"values({name})".lower())
        is_same = value == inserted.get(name) and "?" not in value
        if not is_same and value.replace('"', "").replace(" ", "").lower() not in new:
            return False
        found.add(name)
    return found | {key} == inserted.keys() | {key}


def _items(text: str) -> list[str]:
    """Split at the commas that are not in parentheses."""
    found: list[str] = []
    begin = depth = 0
    try:
        tokens = tokenize(text)
    except QueryInvalid:
        return [text]
    for token in tokens:
        depth += (token.word in ("(", "[", "{")) - (token.word in (")", "]", "}"))
        if (token.word == "," and not depth) or token.kind == "end":
            found.append(text[begin : token.at].strip())
            begin = token.at + 1
    return found


def _without_backticks(parts: _Parts) -> str:
    return _replaced(r"`([^\W\d]\w*)`", quoted, f"{parts['all']} `{parts['rest']}")


def _with_paths(parts: _Parts) -> str:
    """`a.b` for `a->'b'`"""
    text = f"{parts['all']}->{parts['rest']}"
    return _replaced(r"\s*->>?\s*'(\w+)'", lambda name: f".{quoted(name)}", text)


def _replaced(pattern: str, new: Callable[[str], str], text: str) -> str:
    """Replace a pattern with one group, but not within texts in single quotes."""
    return re.sub(
        rf"{pattern}|'(?:[^']|'')*'", lambda found: new(found[1]) if found[1] else str(found[0]), text
    )


def _changing(statement: str) -> Callable[[_Parts], str | None]:
    """`statement` for the table of a join that it changes: the first one, or else the second one.

    None if its parameters would get another order.
    """

    def made(parts: _Parts) -> str | None:
        if "?" in parts.get("on", "") and "?" in parts.get("edits", ""):
            return None
        changed, others = parts["t"], parts["others"]
        name = parts.get("x") or parts["edits"].partition(".")[0]
        if not _is_named(changed, name):
            if _is_named(others, name):
                changed, others = others, changed
            elif "x" in parts:
                return None
        conditions = [parts[each] for each in ("on", "where") if parts.get(each)]
        where = " AND ".join(f"({each})" if len(conditions) > 1 else each for each in conditions)
        return statement.format_map({**parts, "t": changed, "others": others, "where": where})

    return made


def _is_named(table: str, name: str) -> bool:
    """Whether `t AS x` has this name."""
    words = table.lower().split()
    return name.lower() in words[:1] + words[-1:]


def _with_on(parts: _Parts) -> str:
    """As with USING, `*` has the common column once."""
    columns, t, u, c = (parts[each] for each in ("columns", "t", "u", "c"))
    excluded = f" EXCLUDE {u}.{c}" if columns == "*" else ""
    return f"SELECT {columns}{excluded} FROM {t} JOIN {u} ON {t}.{c} = {u}.{c} {parts['rest']}"  # noqa: S608


def _of_mongodb(statement: str) -> Callable[[_Parts], str | None]:
    """`statement`, and a condition for the fields of the filter. None if it has operators such as $or."""

    def made(parts: _Parts) -> str | None:
        if "$" in parts["filter"]:
            return None
        pairs = [each.partition(":") for each in _items(parts["filter"].strip("{} ")) if each]
        conditions = " AND ".join(
            name.strip(' "') + (" IS NULL" if value.strip() == "null" else f" = {_text(value)}")
            for name, _, value in pairs
        )
        return statement.format_map(parts) + (f" WHERE {conditions}" if conditions else "")

    return made


def _text(value: str) -> str:
    """With texts in single quotes."""
    return re.sub(r'"([^"]*)"', lambda found: "'" + found[1].replace("'", "''") + "'", value.strip())


_TRANSACTION = (
    "each statement is a transaction; to combine several, type BEGIN and COMMIT in `stele shell`, or use "
    "ledger.transact in Python"
)
UPSERT = "write INSERT INTO t VALUE {…} AT 'key' ON CONFLICT DO NOTHING, REPLACE EXCLUDED or UPDATE EXCLUDED"
_COMPUTED = (
    "write INSERT INTO t VALUE {…} AT 'key' ON CONFLICT DO UPDATE EXCLUDED to set all new fields; for other "
    "changes, write UPDATE t SET …, and INSERT if its answer is empty"
)
_INSERT = "INSERT INTO <t> (<columns…>) VALUES (<values…>)"
_REPEATED = "until its answer is empty"
_ONE_EACH = "for each document"
_RENAME = _form(
    "ALTER TABLE <t> RENAME [COLUMN] <c> TO <d>",
    MOVE,
    f"{_REPEATED}; but first give the new field the type, checks and indexes of the old one",
)

_FORMS = (
    *[
        _form(f"{words} <rest…>", remark=_TRANSACTION)
        for words in ("BEGIN", "START TRANSACTION", "COMMIT", "ROLLBACK", "SAVEPOINT")
    ],
    _form("<all…>`<rest…>", _without_backticks, "because backticks contain Ion values, not names"),
    _form("<all…>-><rest…>", _with_paths),
    # Changes of documents.
    _form("TRUNCATE [TABLE] <t>", "DELETE FROM {t} LIMIT 1000", _REPEATED),
    _form("DELETE <t> WHERE <where…>", "DELETE FROM {t} WHERE {where}"),
    *[
        _form(statement, _changing("DELETE FROM {t} USING {others} WHERE {where}"))
        for statement in (
            "DELETE <x> FROM <t…> [INNER] JOIN <others…> ON <on…> WHERE <where…>",
            "DELETE <x> FROM <t…> [INNER] JOIN <others…> ON <on…>",
        )
    ],
    *[
        _form(statement, _changing("UPDATE {t} SET {edits} FROM {others} WHERE {where}"))
        for statement in (
            "UPDATE <t…> [INNER] JOIN <others…> ON <on…> SET <edits…> WHERE <where…>",
            "UPDATE <t…> [INNER] JOIN <others…> ON <on…> SET <edits…>",
            "UPDATE <t…>, <others…> SET <edits…> WHERE <where…>",
        )
    ],
    *[
        _form(f"{words} INTO <t> (<columns…>) VALUES (<values…>)", _with_key(action), _ONE_EACH)
        for words, action in (
            ("REPLACE", "REPLACE EXCLUDED"),
            ("INSERT OR REPLACE", "REPLACE EXCLUDED"),
            ("INSERT OR IGNORE", "NOTHING"),
            ("INSERT IGNORE", "NOTHING"),
        )
    ],
    *[
        _form(f"{_INSERT} {clause}", _with_key(action), _ONE_EACH)
        for clause, action in (
            ("ON DUPLICATE KEY UPDATE <edits…>", "UPDATE EXCLUDED"),
            ("ON CONFLICT (<key>) DO UPDATE SET <edits…>", "UPDATE EXCLUDED"),
            ("ON CONFLICT (<key>) DO NOTHING", "NOTHING"),
            ("ON CONFLICT DO NOTHING", "NOTHING"),
        )
    ],
    *[
        _form(f"INSERT <all…> {clause} <rest…>", remark=_COMPUTED)
        for clause in ("ON DUPLICATE KEY UPDATE", "DO UPDATE SET")
    ],
    # Changes of tables.
    _form("ALTER TABLE <t> ADD INDEX (<fields…>)", "CREATE INDEX ON {t} ({fields})"),
    _form("ALTER TABLE <t> ADD INDEX <i> (<fields…>)", "CREATE INDEX {i} ON {t} ({fields})"),
    _form("ALTER TABLE <t> ADD UNIQUE (<fields…>)", "CREATE UNIQUE INDEX ON {t} ({fields})"),
    _form(
        "ALTER TABLE <t> ADD CONSTRAINT <i> UNIQUE (<fields…>)", "CREATE UNIQUE INDEX {i} ON {t} ({fields})"
    ),
    _form(
        "ALTER TABLE <t> ADD [COLUMN] <c> <type…> DEFAULT <value…>",
        "UPDATE {t} SET {c} = {value} WHERE {c} IS MISSING LIMIT 1000",
        f"{_REPEATED}, and declare the field without DEFAULT",
    ),
    _RENAME,
    _form("ALTER TABLE <t> RENAME TO <u>", remark="a table keeps its name"),
    _form("CREATE PROVABLE UNIQUE INDEX <rest…>", "CREATE UNIQUE PROVABLE INDEX {rest}"),
    _form("DROP INDEX <i>", "DROP INDEX {i} ON t", "with the name of its table"),
    _form("USE <t>", remark="name the ledger in the command: stele query LEDGER 'SELECT …'"),
    _form("DESCRIBE <t>", "SELECT * FROM {t} LIMIT 10", "or `stele table show` for its declared fields"),
    *[_form(f"{word} <rest…>", remark=UPSERT) for word in ("MERGE", "REPLACE", "UPSERT")],
    _form("SHOW <rest…>", "SELECT * FROM information_schema.user_tables"),
    _form(
        "EXEC <rest…>",
        remark="contents are erased with `stele erasure create`, or by a driver of Amazon QLDB",
    ),
    # Queries.
    _form("SELECT TOP <n> <rest…>", "SELECT {rest} LIMIT {n}"),
    _form("<all…> OFFSET <n> LIMIT <m>", "{all} LIMIT {m} OFFSET {n}"),
    _form("SELECT <columns…> FROM <t> [INNER] JOIN <u> USING (<c>) <rest…>", _with_on),
    _form("<all…> FETCH FIRST <n> ROWS ONLY", "{all} LIMIT {n}"),
    _form("<all…> FOR UPDATE", "{all}", "because transactions lock nothing: a conflict repeats them"),
    _form("EXPLAIN ANALYZE <rest…>", "EXPLAIN {rest}"),
    _form("EXPLAIN QUERY PLAN <rest…>", "EXPLAIN {rest}"),
    # MongoDB.
    _form("db.<t>.find(<filter…>)", _of_mongodb("SELECT * FROM {t}")),
    _form("db.<t>.deleteMany(<filter…>)", _of_mongodb("DELETE FROM {t}")),
    _form(
        "db.<t>.insertOne(<document…>)", lambda parts: f"INSERT INTO {parts['t']} {_text(parts['document'])}"
    ),
)
"""The first one that matches a statement and gives a valid one counts."""

_FORMATTED = "write TO_STRING(day, 'yyyy-MM-dd')"
_GATHERED = (
    "for an array, write SELECT city, (SELECT VALUE each.t.name FROM g AS each) AS names FROM t "
    "GROUP BY city GROUP AS g"
)

INSTEAD_OF_FUNCTION: Mapping[str, str] = {
    **dict.fromkeys(("DATE_FORMAT", "STRFTIME", "TO_CHAR"), _FORMATTED),
    **dict.fromkeys(("ARRAY_AGG", "JSON_AGG"), _GATHERED),
    **dict.fromkeys(("GROUP_CONCAT", "LISTAGG"), "write STRING_AGG(name, ', ' ORDER BY name)"),
    "DATE": "write CAST(day AS DATE)",
    "DATEDIFF": "for the days between two times, write DATE_DIFF(day, start, due)",
    "IF": "write CASE WHEN year > 2000 THEN 'new' ELSE 'old' END",
    **{
        part: f"write EXTRACT({part} FROM day)"
        for part in ("YEAR", "MONTH", "DAY", "HOUR", "MINUTE", "SECOND")
    },
    "NVL": "write COALESCE(price, 0)",
    "LEFT": "for the first two characters, write SUBSTRING(name, 1, 2)",
    "RIGHT": "for the last two characters, write SUBSTRING(name, CHAR_LENGTH(name) - 1)",
}
"""What to write in place of functions that Stele does not have."""
