"""Seeded documents and statements over all types that a provable index takes."""

import random
from datetime import date
from decimal import Decimal

FIELDS = {
    "s": ("STRING", ["", "\0", "\1", "a", "a\0", "o'k", "é", "\uffff", "😀"], ["b", "A"]),
    "i": ("INT", [0, -1, 255, 2**53 - 1, 1 - 2**53], [0.5, -7]),
    "f": ("FLOAT", [0, -1.5, 0.1, 5e-324, 1e-7, 3], [-0.0, 2.5]),
    "b": ("BOOL", [True, False], []),
    "d": ("DECIMAL(38, 2)", ["-0", -10.5, "-10", "+.07", "1e3", 7, "9" * 36 + ".99"], ["0.075", -1e-9]),
    "day": ("DATE", ["0001-01-01", "1969-12-31", "2024-02-29", "9999-12-31"], ["2024-02-29T00:00:01Z"]),
    "ts": (
        "TIMESTAMP",
        ["0099-01-01T00:00:00Z", "1969-12-31T23:59:59.999999Z", "2026-01-01 01:00:00.5000000+01:30"],
        ["2026-01-01"],
    ),
}
"""The type of each field, its values, and further bounds."""

NOT_PROVABLE = (
    "SELECT DISTINCT s FROM t",
    "SELECT VALUE s FROM t",
    "SELECT t FROM t",
    "SELECT p.y FROM t",
    "SELECT CURRENT_DATE FROM t",
    "SELECT COUNT(s) FROM t",
    "SELECT SUM(f) FROM t",
    "SELECT * FROM t BY id",
    "SELECT * FROM t, t AS u",
    "SELECT * FROM t WHERE i = 0 OR i = 1",
    "SELECT * FROM t WHERE i <> 0",
    "SELECT * FROM t WHERE i = 1 - 1",
    "SELECT * FROM t WHERE i = '0'",
    "SELECT * FROM t WHERE s = 0",
    "SELECT * FROM t WHERE ts = '0099-01-01t00:00:00z'",
    "SELECT * FROM t WHERE s = NULL",
    'SELECT * FROM t WHERE "I" = 0',
    "SELECT * FROM t WHERE f = 0.10000000000000000001",
    "SELECT * FROM t WHERE s < '2026-01-01T01:00:00+02:00'",
    "SELECT * FROM t WHERE s > 'a' AND i > 0",
    "SELECT * FROM t ORDER BY s, i DESC",
    "SELECT * FROM t ORDER BY s NULLS FIRST",
    "SELECT * FROM t LIMIT 1 OFFSET 1",
    "SELECT * FROM t LIMIT 1, 2",
    "SELECT * FROM t WHERE s = '",
    "SELECT * FROM t /*",
)

OF_RECEIPTS = {
    "total": ("SELECT SUM(amount) AS total FROM t WHERE d < ?", Decimal("7.00")),
    "page": ("SELECT n FROM t WHERE day >= ? ORDER BY day DESC LIMIT 15", date(1969, 12, 31)),
    "unordered": ("SELECT * FROM t",),
    "any rows": ("SELECT n FROM t LIMIT ?", 2),
    "ties": ("SELECT b AS flag, n FROM t WHERE b >= false ORDER BY flag",),
    "capitals": ("select sum(AMOUNT) from t where s = 'a' and I < 1",),
    "literal": ("SELECT COUNT(*) FROM t WHERE day < DATE '2024-02-29'",),
    "grouped": ("SELECT b, COUNT(*) FROM t GROUP BY b",),
}

_PAIRS = list(zip(FIELDS, [*FIELDS, "s"][1:], strict=True))


def fill(ledger, seed):
    """The documents are older than the declaration, so that their values are not in the stored form."""
    draw = random.Random(seed)
    documents = [
        {name: draw.choice([*values, None]) for name, (_, values, _) in FIELDS.items() if draw.random() < 0.9}
        | {
            "n": 2**53 - 1 - n,
            "amount": draw.randint(-999, 999) / 4,
            "o": draw.choice([None, {"z": 1e21}, {"Y": n}]),
            "p": draw.choice([1e21, {"y": n}]),
        }
        for n in range(48)
    ]
    ledger.create_table("t")
    list(ledger.query("INSERT INTO t ?", documents))
    for field in ("n INT", "amount DECIMAL(9, 3)", *(f"{name} {each[0]}" for name, each in FIELDS.items())):
        list(ledger.query(f"ALTER TABLE t ADD {field}"))
    for first, second in _PAIRS:
        list(ledger.query(f"CREATE PROVABLE INDEX ON t ({first}, {second}, n) SUM ({_summed(first)})"))


def _summed(first):
    return "n" if first in ("b", "day") else "amount"


def provable(seed):
    """A statement with one right result, and its parameters."""
    draw, parameters = random.Random(seed), []
    fields = draw.choice(_PAIRS)

    def constant(field):
        value = draw.choice(FIELDS[field][1] + FIELDS[field][2])
        if draw.random() < 0.5:
            parameters.append(value)
            return "?"
        return "'" + value.replace("'", "''") + "'" if isinstance(value, str) else str(value)

    def name(field):
        return draw.choice([field, f'"{field}"', f"x.{field}"])

    fixed = draw.choice([0, 0, 1, 1, 2])
    terms = [(each, "=") for each in fields[:fixed]]
    terms += [
        (fields[min(fixed, 1)], each)
        for each in draw.sample(["<", "<=", ">", ">=", "BETWEEN"], draw.randrange(3))
    ]
    draw.shuffle(terms)
    conditions = [
        f"{name(field)} {operator} {constant(field)}"
        + (f" AND {constant(field)}" if operator == "BETWEEN" else "")
        for field, operator in terms
    ]
    source = "FROM t AS x /* ? */ " + ("WHERE " + " and ".join(conditions) if conditions else "")
    if draw.random() < 0.5:
        return (
            f"SELECT COUNT(*) {draw.choice(['', 'c'])}, SUM({name(_summed(fields[0]))}) {source};",
            parameters,
        )
    columns = draw.choice(["*", "amount AS a, o.y, x.TS, n"])
    direction = draw.choice(["", " ASC", " DESC"])
    order = ", ".join(name(each) + direction for each in (*fields[draw.choice([0, fixed]) :], "n"))
    return f"SELECT {columns} {source} ORDER BY {order} {draw.choice(['', 'LIMIT 3'])} -- ?", parameters
