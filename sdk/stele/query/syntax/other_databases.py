"""Hints for statements and functions of other databases that Stele does not have."""

# ruff: noqa: S608

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from stele.query.errors import QueryInvalid
from stele.query.syntax.renaming import renaming_steps
from stele.query.syntax.schema import Table
from stele.query.syntax.tokens import spans
from stele.rules.declaration import folded

HINTED_LENGTH_MAX = 1_000
"""The longest statement, in characters, whose error may get a hint about other databases' syntax."""

UPSERT = "write INSERT INTO t VALUE {…} AT 'key' ON CONFLICT DO NOTHING, REPLACE EXCLUDED or UPDATE EXCLUDED"
IN_PARTS = " LIMIT 1000, until its answer is empty"
"""Advice in error hints to repeat a write in batches. Removed for schema files, which batch by themselves."""
_NAME = r'("[^"]+"|[\w$]+)'
_RENAME = rf"ALTER TABLE {_NAME} RENAME (?:COLUMN )?{_NAME} TO {_NAME}$"

_HINTS: Mapping[str, str] = {
    r"(BEGIN|START TRANSACTION|COMMIT|ROLLBACK|SAVEPOINT)\b": (
        "each statement is a transaction; to combine several, type BEGIN and COMMIT in `stele shell`, or use "
        "ledger.transact in Python"
    ),
    # Changes of documents.
    r"TRUNCATE \S": f"write DELETE FROM t{IN_PARTS}",
    r"DELETE (?!FROM )\S+ WHERE ": "write DELETE FROM t WHERE …",
    r"DELETE \S+ FROM .* JOIN ": "write DELETE FROM t USING u WHERE …",
    r"UPDATE \S+( AS)?( (?!SET )\w+)?( INNER JOIN | JOIN | ?,)": (
        "a statement changes one table: write UPDATE t SET … FROM u WHERE …"
    ),
    r"INSERT .* (ON DUPLICATE KEY UPDATE|DO UPDATE SET) ": (
        "write INSERT INTO t VALUE {…} AT 'key' ON CONFLICT DO UPDATE EXCLUDED to set all new fields; for "
        "other changes, write UPDATE t SET …, and INSERT if its answer is empty"
    ),
    r"(MERGE|REPLACE|UPSERT|INSERT OR|INSERT IGNORE)\b": UPSERT,
    r"EXEC\b": "contents are erased with `stele erasure create`, or by a driver of Amazon QLDB",
    # Changes of tables.
    r"ALTER TABLE \S+ ADD INDEX( \S+)? ?\(": "write CREATE INDEX ON t (a, b)",
    r"ALTER TABLE \S+ ADD (CONSTRAINT \S+ )?UNIQUE ?\(": "write CREATE UNIQUE INDEX ON t (a, b)",
    r"ALTER TABLE \S+ ADD .* DEFAULT ": (
        f"write UPDATE t SET a = … WHERE a IS MISSING{IN_PARTS}, and declare the field without DEFAULT"
    ),
    _RENAME: (
        f"write UPDATE t SET b = a REMOVE a WHERE a IS NOT MISSING{IN_PARTS}; but "
        "first give the new field the type, checks and indexes of the old one, and drop the old NOT NULL"
    ),
    r"ALTER TABLE \S+ RENAME TO ": "a table keeps its name",
    r"CREATE PROVABLE UNIQUE INDEX\b": "write CREATE UNIQUE PROVABLE INDEX",
    r"DROP INDEX \S+$": "write DROP INDEX name ON t, with the name of its table",
    # Queries.
    r"USE \S+$": "name the ledger in the command: stele query LEDGER 'SELECT …'",
    r"DESCRIBE \S+$": "write SELECT * FROM t LIMIT 10, or `stele table show` for the declared fields",
    r"SHOW\b": "write SELECT * FROM information_schema.user_tables",
    r"EXPLAIN (ANALYZE|QUERY PLAN) ": "write EXPLAIN without options",
    r"SELECT TOP \d|.* FETCH FIRST ": "write LIMIT 10 at the end of the query",
    r".* OFFSET [\w?]+ LIMIT ": "write LIMIT before OFFSET",
    r".* JOIN \S+ USING ?\(": "write JOIN u ON t.a = u.a",
    r".* FOR UPDATE$": "leave out FOR UPDATE, because transactions lock nothing: a conflict repeats them",
    r".*->>? ?'": "write a.b for a->'b'",
    r"db\.\w+\.\w+\(": "write SQL, such as SELECT * FROM t WHERE a = 1",
}
"""Hints by a pattern for the statement's start. The first match wins. At most one `.*`, to stay linear."""


def instead_of(text: str) -> QueryInvalid | None:
    """An error with a hint, if the statement uses another database's syntax."""
    bare = _bare(text)
    hints = (hint for pattern, hint in _HINTS.items() if re.match(pattern, bare, re.IGNORECASE))
    return next((QueryInvalid(hint, text, 0) for hint in hints), None)


def instead_of_renaming(text: str, tables: Iterable[Table]) -> QueryInvalid | None:
    """For RENAME COLUMN, an error that lists the statements to run instead; else None."""
    match = re.match(_RENAME, _bare(text), re.IGNORECASE)
    if match is None:
        return None
    name, old, new = (part.strip('"') for part in match.groups())
    named = [table for table in tables if folded(table.name) == folded(name) and not table.is_dropped]
    if not named:
        return None
    steps = "; ".join(renaming_steps(max(named, key=lambda table: table.name == name), old, new))
    message = f"to rename a field, repeating the UPDATE until its answer is empty, write {steps}"
    return QueryInvalid(message, text, 0)


def _bare(text: str) -> str:
    """Normalize a statement for matching hints; empty if it is too long.

    Collapses whitespace, empties string literals, and drops the final semicolon.
    """
    if len(text) > HINTED_LENGTH_MAX:
        return ""
    parts = [{"space": " ", "text": "''"}.get(kind, text[begin:end]) for kind, begin, end in spans(text)]
    return "".join(parts).strip().removesuffix(";").rstrip()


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
