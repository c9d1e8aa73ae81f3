"""Quotes and reads the names of relations and columns as PostgreSQL does."""

from __future__ import annotations

import re

from stele.rules.declaration import folded

_KEYWORDS = {
    "R": """all analyse analyze and any array as asc asymmetric both case cast check collate column constraint
    create current_catalog current_date current_role current_time current_timestamp current_user default
    deferrable desc distinct do else end except false fetch for foreign from grant group having in initially
    intersect into lateral leading limit localtime localtimestamp not null offset on only or order placing
    primary references returning select session_user some symmetric table then to trailing true union unique
    user using variadic when where window with""",
    "T": """authorization binary collation concurrently cross current_schema freeze full ilike inner is isnull
    join left like natural notnull outer overlaps right similar tablesample verbose""",
    "C": """between bigint bit boolean char character coalesce dec decimal exists extract float greatest
    grouping inout int integer interval least national nchar none normalize nullif numeric out overlay
    position precision real row setof smallint substring time timestamp treat trim values varchar
    xmlattributes xmlconcat xmlelement xmlexists xmlforest xmlnamespaces xmlparse xmlpi xmlroot xmlserialize
    xmltable""",
}
KEYWORDS = {word: category for category, words in _KEYWORDS.items() for word in words.split()}
"""The words that need quotes, with their category in pg_get_keywords()."""
PLAIN = "[a-z_][a-z0-9_]*"


def quote_ident(name: str) -> str:
    is_plain = re.fullmatch(PLAIN, name) and name not in KEYWORDS
    return name if is_plain else '"' + name.replace('"', '""') + '"'


def name_parts(text: str) -> tuple[str, ...]:
    """The parts of a name such as `public."Accounts"`."""
    found = re.findall(r'"((?:[^"]|"")+)"|([^."\s][^."]*)', text)
    return tuple([inner.replace('""', '"') or folded(plain.strip()) for inner, plain in found])
