"""A subquery reads only the rows that its query needs, and gives the answer of the plain plan."""

# ruff: noqa: S608

import json
from contextlib import closing
from unittest.mock import patch

import pytest

from node.ledger.transaction import Transaction
from node.query.messages import Postgres, Refusal
from stele.query.plan import statement as partiql
from stele.query.postgres import statement as postgres_dialect
from tests.query import stored
from tests.query.test_long_reads import add_index
from tests.storage.driver import LEDGER, Driver, committed

SIZES = 100, 500
BOTH = "(SELECT id, c, 'new' AS kind FROM t UNION ALL SELECT id, c, 'old' FROM t WHERE s = 'paid') u"
NEXT_JOB = "SELECT id FROM t WHERE s = 'new' ORDER BY c, n LIMIT 1 FOR UPDATE"
GROUPS = "(SELECT c, count(*) AS k, sum(n) AS total, avg(n) AS mean FROM t GROUP BY c) g"


@pytest.fixture(scope="module")
def drivers(tmp_path_factory):
    """Each `c` has five rows. `n` is 0 only in row 77."""
    folder = tmp_path_factory.mktemp("stores")
    made = [Driver(folder / str(size)) for size in SIZES]
    with closing(made[0].store), closing(made[1].store):
        for driver, size in zip(made, SIZES, strict=True):
            driver.create("t")
            stored.declare(driver, "id INT PRIMARY KEY", "c INT", "n INT", "s STRING")
            rows = [
                {"id": n, "c": n // 5, "n": n - 77, "s": ["paid", "new", None][n % 3]} for n in range(size)
            ]
            committed(stored.write(driver, *[(str(each["id"]), each) for each in rows]))
            add_index(driver, "t", "c")
        yield made


def run(driver, text, *parameters, is_postgres=True, **options):
    options |= {"postgres": Postgres()} if is_postgres else {}
    options |= {"transaction": Transaction(driver.store.view(LEDGER))} if "RETURNING" in text else {}
    return stored.run(driver, text, *parameters, writes_max=100, writes_size_bytes_max=1 << 20, **options)


def plainly(*given, **options):
    with (
        patch.dict(partiql.plan.__kwdefaults__, rewrites=frozenset()),
        patch.dict(postgres_dialect.plan.__kwdefaults__, rewrites=frozenset()),
    ):
        return run(*given, **options)


def check_cheap(drivers, text, *parameters, **options):
    small, large = (run(each, text, *parameters, **options) for each in drivers)
    assert not isinstance(small.answer, Refusal)
    assert small.answer == plainly(drivers[0], text, *parameters, **options).answer
    assert large.documents <= small.documents + 5 < SIZES[0]


@pytest.mark.parametrize("is_postgres", [True, False])
@pytest.mark.parametrize(
    "text",
    [
        "SELECT EXISTS (SELECT * FROM t) AS e",
        "SELECT NOT EXISTS (SELECT 1 FROM t WHERE s = 'paid' ORDER BY n) AS e",
        "SELECT EXISTS (SELECT 1 AS a FROM t LIMIT 1) AS e, (SELECT id FROM t LIMIT 1) AS f",
        "SELECT x.id FROM (SELECT id FROM t) x LIMIT 3 OFFSET 2",
        "SELECT x.id FROM (SELECT id FROM t ORDER BY id DESC) x LIMIT 3",
        "SELECT count(*) AS k FROM (SELECT id FROM t LIMIT 10) x",
    ],
)
def test_a_subquery_stops_early(drivers, text, is_postgres):
    check_cheap(drivers, text, is_postgres=is_postgres)


@pytest.mark.parametrize(
    ("text", "parameters"),
    [
        (
            "INSERT INTO t (id) SELECT -1 WHERE NOT EXISTS (SELECT 1 FROM t WHERE s = $1) RETURNING id",
            ["new"],
        ),
        ("SELECT 1 AS e FROM (SELECT 1 AS d) x WHERE EXISTS (SELECT * FROM t WHERE upper(s) = $1)", ["NEW"]),
        ("SELECT EXISTS (SELECT id FROM t UNION SELECT c FROM t)", []),
        (
            "SELECT id FROM t a WHERE c = 3 AND EXISTS (SELECT 1 FROM t WHERE s = 'new' OR n = a.n)",
            [],
        ),
        ("SELECT * FROM (SELECT * FROM t) x WHERE id = $1", ["77"]),
        ("SELECT x.t_id, 1 / x.t_id FROM (SELECT t.id AS t_id, t.c AS t_c FROM t) x WHERE x.t_c = 3", []),
        (
            "WITH a AS (TABLE t), b (k) AS (SELECT c FROM a WHERE s = 'new') SELECT * FROM b WHERE k = 3",
            [],
        ),
        ("WITH w AS (SELECT * FROM t) SELECT a.id, b.id FROM w a, w b WHERE a.id = 1 AND b.c = 2", []),
        ("SELECT * FROM (SELECT id, 1 AS one FROM t) x ORDER BY one, id DESC LIMIT $1 OFFSET $2", ["3", "2"]),
        ("SELECT * FROM (SELECT * FROM t ORDER BY n DESC) x WHERE c = 3", []),
        ("SELECT max(id) FROM (SELECT id FROM t WHERE n > 0) x", []),
        ("SELECT * FROM (SELECT a.id, b.s FROM t a LEFT JOIN t b ON b.id = a.c) x WHERE id = 7", []),
        ("SELECT * FROM t LEFT JOIN (SELECT * FROM t WHERE s = 'new') x ON x.id = t.id WHERE t.c = 3", []),
        (f"SELECT * FROM {BOTH} WHERE c = $1 AND kind = 'old'", ["3"]),
        (f"SELECT * FROM {BOTH} WHERE id > 5 ORDER BY id DESC, kind LIMIT $1 OFFSET $2", ["3", "1"]),
        ("SELECT id FROM t UNION ALL SELECT id FROM t WHERE s = 'new' ORDER BY id DESC LIMIT 5", []),
        ("SELECT id FROM t UNION ALL SELECT n FROM t LIMIT 5", []),
        (f"SELECT * FROM {GROUPS} WHERE c = 3 AND k > 1", []),
        (f"SELECT t.id, g.k FROM t LEFT JOIN {GROUPS} ON g.c = t.id WHERE t.id = $1", ["3"]),
        ("SELECT c, count(*) FROM t GROUP BY c HAVING c IN (3, 4) AND count(*) > 1", []),
    ],
)
def test_conditions_and_limits_reach_the_table(drivers, text, parameters):
    check_cheap(drivers, text, *parameters)


@pytest.mark.parametrize(
    "text",
    [
        f"UPDATE t SET n = 1 WHERE id IN ({NEXT_JOB}) RETURNING id",
        f"UPDATE t SET n = 1 WHERE id = ({NEXT_JOB}) RETURNING id",
        f"WITH job AS ({NEXT_JOB}) UPDATE t SET n = 1 FROM job WHERE t.id = job.id RETURNING t.id",
        "SELECT id FROM (SELECT * FROM t FOR UPDATE) x WHERE id = 77",
        "SELECT sum(n) FROM (SELECT * FROM t FOR UPDATE) x WHERE c = 3",
        "SELECT * FROM (SELECT * FROM t) x ORDER BY id LIMIT 1 FOR UPDATE",
    ],
)
def test_a_subquery_that_locks_reads_few_rows(drivers, text):
    check_cheap(drivers, text)


@pytest.mark.parametrize(
    "text",
    [
        "SELECT EXISTS (SELECT 1 FROM t WHERE 1 / n < 5)",
        "SELECT id FROM (SELECT id, 1 / n AS q FROM t) x WHERE id = 1",
        "SELECT id FROM (SELECT id FROM t WHERE 1 / n < 5) x LIMIT 1",
        "SELECT 1 / n FROM (SELECT * FROM t) x ORDER BY id LIMIT 1",
        "SELECT * FROM (SELECT c, sum(1 / n) FROM t GROUP BY c) x WHERE c = 1",
        "SELECT * FROM (SELECT * FROM t WHERE n <> 0) x JOIN t ON 1 / x.n = t.id AND t.id = 1",
        "SELECT * FROM (SELECT n FROM t WHERE n <> 0 UNION ALL SELECT 5) x WHERE 1 / n = 1",
        f"SELECT * FROM {BOTH} LIMIT -1",
        f"SELECT count(*) FROM {BOTH} LIMIT 1",
        f"SELECT DISTINCT c FROM {BOTH} LIMIT 3",
        "SELECT * FROM (SELECT * FROM t ORDER BY id LIMIT 5) x WHERE c = 3",
        "SELECT * FROM (SELECT id, row_number() OVER (ORDER BY id) FROM t) x WHERE id = 9",
        "SELECT * FROM (SELECT count(*) AS k, 1 AS one FROM t) x WHERE one = 2",
        "SELECT one, count(*) FROM (SELECT 7 AS one FROM t) x GROUP BY one",
        "SELECT array_agg(id) FROM (SELECT id FROM t WHERE c = 3 ORDER BY id DESC) x",
        "SELECT x.one FROM t LEFT JOIN (SELECT id, 1 AS one FROM t) x ON x.id = t.n WHERE t.c = 15",
        "SELECT t.id FROM t LEFT JOIN (SELECT c FROM t GROUP BY c) g ON g.c = t.id WHERE g.c IS NULL",
        "SELECT count(x.*) FROM t LEFT JOIN (SELECT s FROM t) x ON x.s = t.s WHERE t.c = 1",
        "SELECT (SELECT x.k) FROM (SELECT upper(s) AS k FROM t) x GROUP BY k",
        "WITH w AS (TABLE t) SELECT id FROM w a WHERE c = 1 AND EXISTS (SELECT 1 FROM w WHERE n = a.id + 15)",
        "SELECT EXISTS (SELECT DISTINCT s FROM t OFFSET 3), EXISTS (SELECT 1 FROM t LIMIT 0)",
    ],
)
def test_no_rewrite_changes_rows_or_errors(drivers, text):
    assert run(drivers[0], text).answer == plainly(drivers[0], text).answer


@pytest.mark.parametrize(
    "text",
    [
        "SELECT id FROM (SELECT * FROM t) x ORDER BY c DESC LIMIT 3",
        "SELECT id FROM (SELECT * FROM t ORDER BY c DESC) x LIMIT 3",
        "SELECT id FROM (SELECT * FROM (SELECT * FROM t ORDER BY c DESC) y) x LIMIT 3",
        "SELECT id FROM (SELECT * FROM t ORDER BY n DESC) x ORDER BY c LIMIT 3",
        f"SELECT id, kind FROM {BOTH} ORDER BY c DESC LIMIT 3 OFFSET 1",
        "SELECT id, c FROM t UNION ALL SELECT n, c FROM t ORDER BY c DESC LIMIT 3",
        "SELECT id FROM (SELECT * FROM t) x WHERE c IN (1, 2) ORDER BY s LIMIT 2",
        f"SELECT id FROM {BOTH} WHERE c IN (1, 2) ORDER BY kind LIMIT 2",
        "SELECT id, count(*) FROM (SELECT * FROM t) x WHERE c IN (1, 2) GROUP BY id ORDER BY 2 LIMIT 2",
    ],
)
def test_a_page_of_a_subquery_keeps_its_tied_rows(drivers, text):
    check_cheap(drivers, text)


@pytest.mark.parametrize(
    "text",
    [
        "SELECT * FROM (SELECT id FROM t WHERE c = 3 ORDER BY id DESC) x",
        "SELECT * FROM (SELECT id FROM t WHERE c = 3 FOR UPDATE) x",
    ],
)
def test_a_cosigned_answer_has_the_same_bytes(drivers, text):
    found = run(drivers[0], text, is_cosigned=True).answer
    assert not isinstance(found, Refusal)
    assert found == plainly(drivers[0], text, is_cosigned=True).answer


def test_nested_expressions_do_not_grow_exponentially(drivers):
    query = "SELECT id FROM t"
    for _ in range(12):
        query = f"SELECT coalesce({', '.join(['id'] * 30)}) AS id FROM ({query}) x"
    found = run(drivers[0], f"SELECT id FROM ({query}) x WHERE id > 97 ORDER BY id LIMIT 1")
    assert found.answer[0][1:] == [b'["98"]']


@pytest.mark.parametrize("is_postgres", [True, False])
@pytest.mark.parametrize("count", [200, pytest.param(1_000, marks=pytest.mark.extended)])
def test_a_union_may_have_many_parts(drivers, is_postgres, count):
    parts = " UNION ALL ".join(
        ["SELECT 0 AS a", *[f"SELECT {n if n % 100 else 'NULL'}" for n in range(1, count)]]
    )
    lines, _ = run(drivers[0], parts, is_postgres=is_postgres).answer
    rows = [json.loads(each) for each in lines[1 - count :]]
    found = [each[0] and int(each[0]) if is_postgres else each["a"] for each in rows]
    assert found == [n if n % 100 else None for n in range(1, count)]
