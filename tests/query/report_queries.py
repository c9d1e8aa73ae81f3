"""Recursive queries, DATE_TRUNC and STRING_AGG over the tables of typed_tables.py, for PostgreSQL too."""

UNITS = "microseconds milliseconds second minute hour day week month quarter year decade century millennium"
_JOINS = (
    "t JOIN b ON b.n = t.id",
    "b JOIN t ON b.n = t.id",
    "b, t WHERE n = id",
    "b RIGHT JOIN t ON b.n = t.id",
    "t LEFT JOIN b ON b.n = t.id",
    "b JOIN c ON c.cid = b.bid JOIN t ON c.ref = t.id",
    "b LEFT JOIN c ON c.cid = b.bid JOIN t ON b.n = t.id",
    "b JOIN t ON b.n = t.id LEFT JOIN c ON c.ref = b.bid",
    "b JOIN (SELECT DISTINCT id, root FROM t) AS t ON b.n = t.id",
)
_RECURSIVE = (
    *[
        f"t (root, id) AS (SELECT no, no FROM a UNION SELECT root, bid FROM {each}) SELECT root, id FROM t"  # noqa: S608
        for each in _JOINS
    ],
    "t (k) AS (VALUES (1), (1) UNION ALL SELECT k + 1 FROM t WHERE k < 9) SELECT SUM(k) AS s FROM t",
    "t (k) AS (SELECT 1 UNION ALL SELECT k + 1 FROM t) SELECT k FROM t LIMIT 4",
    "t AS (SELECT no, 0 AS depth, 'x' AS path FROM a UNION ALL SELECT bid, depth + 1, path || memo "
    "FROM b JOIN t ON n = no WHERE depth < 3) SELECT no, depth, path FROM t",
    "t (id, q, d) AS (SELECT 1, 1::numeric, 0 UNION ALL SELECT bid, q * amt, d + 1 FROM t JOIN b ON n = id "
    "WHERE d < 3) SELECT id, SUM(q) AS q FROM t GROUP BY id",
    "e AS (SELECT bid, n FROM b), t (id) AS (SELECT 1 UNION SELECT 2 "
    "UNION SELECT bid FROM e, t WHERE n = id), "
    "u (id) AS (SELECT id FROM t UNION SELECT n FROM u, a WHERE no = id) "
    "SELECT t.id AS x, u.id AS y FROM t, u WHERE t.id <= u.id",
    "t (id) AS (SELECT 1 UNION SELECT n FROM a, t WHERE no = id) "
    "SELECT bid FROM b WHERE n IN (SELECT id FROM t)",
    "t (d, k) AS (SELECT day, 0 FROM a UNION SELECT d + 1, k + 1 FROM t WHERE k < 2) SELECT d, k FROM t",
)
_GATHERED = (
    "memo, ',' ORDER BY bid",
    "memo, NULL ORDER BY amt DESC, bid",
    "memo, memo ORDER BY day NULLS FIRST, seen DESC NULLS LAST, bid DESC",
    "DISTINCT memo, ', '",
    "DISTINCT memo, '' ORDER BY memo DESC",
    "CAST(amt AS TEXT), '+' ORDER BY bid) FILTER (WHERE bid > 2",
)
QUERIES = (
    *[f"WITH RECURSIVE {each}" for each in _RECURSIVE],
    "SELECT no, (WITH RECURSIVE t (id) AS (SELECT a.no UNION SELECT b.bid FROM b JOIN t ON b.n = t.id) "
    "SELECT COUNT(*) FROM t) AS k FROM a",
    *[f"SELECT n, STRING_AGG({each}) AS s FROM b GROUP BY n" for each in _GATHERED],  # noqa: S608
    "SELECT STRING_AGG(memo, ',' ORDER BY bid) AS x, STRING_AGG(memo, ',' ORDER BY bid DESC) AS y FROM b",
    "SELECT STRING_AGG(memo, ',') AS s FROM b WHERE bid < 0",
    *[
        f"SELECT DATE_TRUNC('{unit}', {field}) AS p, SUM(amt) AS s FROM b GROUP BY {key}"  # noqa: S608
        for unit in UNITS.split()
        for field, key in (("day", "1"), ("seen", f"DATE_TRUNC('{unit}', seen)"))
    ],
    "SELECT bid FROM b WHERE DATE_TRUNC('MONTH', seen) = '2026-01-01' "
    "OR DATE_TRUNC('year', day) = '2024-01-01'",
)
