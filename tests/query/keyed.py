"""Seeded tables with a primary key, and statements that its order or a text's bytes can serve."""

# ruff: noqa: S608

from typing import NamedTuple

from stele.rules.keys import derived_key

OTHER_FIELDS = ("n INT", "note STRING")
_WORDS = ["a", "ab", "abc", "a-b", "a.b", "b", "B", "é", "z", "10", "9", "-3", "007", "😀"]
_TIMES = [f"2026-01-0{day}T10:00:00Z" for day in range(1, 8)]
_NOTES = ["x", "xx", 'a"b', "é", "12", "2026-01-01T10:00:00Z", None]


class Kind(NamedTuple):
    """`values` are those of the field `id`, whose definition is `field`."""

    field: str
    values: list

    def document(self, dice):
        """A key and its document."""
        value = dice.choice(self.values)
        stored = str(value) if "DECIMAL" in self.field else value
        other = {"n": dice.randrange(4), "note": dice.choice(_NOTES), "free": dice.choice([1, 12, "12", "x"])}
        return derived_key([value]), {"id": stored, **other}


_SPARSE = [
    sign * (digit * 10**power + rest)
    for sign in (1, -1)
    for digit in (1, 9)
    for power in (0, 1, 2, 4, 14)
    for rest in (0, 1)
]
KINDS = {
    "dense": Kind("id INT PRIMARY KEY", [*range(-12, 125)]),
    "sparse": Kind("id INT PRIMARY KEY", [0, *_SPARSE]),
    "large": Kind("id DECIMAL(19, 0) PRIMARY KEY", [0, 2**53 + 1, 2**53 + 2, -(2**63), 2**63 - 1, *_SPARSE]),
    "words": Kind("id STRING PRIMARY KEY", _WORDS),
    "escapes": Kind("id STRING PRIMARY KEY", [*_WORDS, "a/b", "a%", "", ".", "a\tb"]),
    "slashes": Kind(
        "id STRING PRIMARY KEY", ["a", "a/", "a/1", "a/2", "a0", "a b", "a%", "a%2F", "a!", "b/%"]
    ),
    "paths": Kind("id STRING PRIMARY KEY", ["a", "a/b", "a.b", "a-", "a0", "b"]),
    "times": Kind("id STRING PRIMARY KEY", [*_TIMES, "a"]),
    "zones": Kind("id STRING PRIMARY KEY", [*_TIMES, "2026-01-03T01:00:00+14:00", "2026-01-02", "2026T"]),
}


def _literal(value):
    return f"'{value}'" if isinstance(value, str) else str(value)


def statement(dice, kind, *, is_postgres, as_of=""):
    """A query of the table `t`."""

    def bound():
        odd = [
            "NULL",
            "2.5",
            "-0.5",
            "1e30",
            "-1e40",
            "'7'",
            "'b'",
            "'a-'",
            "'a/'",
            "''",
            "'2026-01-03T00:00Z'",
        ]
        return dice.choice(odd) if dice.random() < 0.2 else _literal(dice.choice(kind.values))

    key = "id" if is_postgres or dice.random() < 0.8 else "k"
    table = f"t {as_of} AS t" + ("" if is_postgres else " BY k")
    note = _literal(dice.choice([*filter(None, _NOTES)]))
    conditions = [
        *(f"{key} {each} {bound()}" for each in ("<", "<=", ">", ">=")),
        f"{key} BETWEEN {bound()} AND {bound()}",
        f"({key} < {bound()} OR {key} = {bound()})",
        f"{key} LIKE '{dice.choice(['a', 'a/'])}%'",
        "n > 0",
        f"note = {note}",
        *([] if is_postgres else [f"free = {note}", "free > 5"]),
    ]
    where = " AND ".join(dice.sample(conditions, dice.choice([0, 1, 1, 2, 3])))
    where = where and f"WHERE {where}"
    order = f"{key} {dice.choice(['ASC', 'DESC', 'DESC', 'DESC NULLS LAST'])}"
    limit = f"LIMIT {dice.choice([0, 1, 2, 3, 10, 200])} OFFSET {dice.choice([0, 0, 2])}"
    joined = f"{table} {dice.choice(['JOIN', 'LEFT JOIN'])} u ON u.m = t.n"
    return dice.choice(
        [
            f"SELECT * FROM {table} {where} ORDER BY {order} {limit}",
            f"SELECT id, n + 1 AS next FROM {table} {where} ORDER BY {order}, n {limit}",
            f"SELECT t.id, u.w FROM {joined} {where} ORDER BY {order}, u.w DESC {limit}",
            f"SELECT id, note FROM {table} {where}",
            f"SELECT id FROM {table} {where} {limit}",
            f"SELECT {dice.choice(['MIN', 'MAX'])}({key}) AS e FROM {table} {where}",
            f"SELECT MIN({key}) AS a, MAX({key}) AS b FROM {table} {where}",
            f"SELECT COUNT(*) AS c FROM {table} {where}",
            f"SELECT u.w, (SELECT MAX(id) FROM {table} {where or 'WHERE true'} AND n <> u.m) AS e FROM u",
        ]
    )


JOINED = "CREATE TABLE u (m INT, w INT)", {f"u{n}": {"m": n % 3, "w": n} for n in range(6)}
