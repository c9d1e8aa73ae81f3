"""Results have the values and Python classes that SQLAlchemy gives with SQLite."""

from datetime import UTC, datetime
from decimal import Decimal

import pandas as pd
import pytest
import sqlalchemy as sa
from sqlalchemy import cast, func

T = sa.Table(
    "t",
    sa.MetaData(),
    sa.Column("n", sa.Integer),
    sa.Column("x", sa.Float),
    sa.Column("amount", sa.Numeric(10, 2)),
    sa.Column("seen", sa.DateTime),
    sa.Column("j", sa.JSON),
    sa.Column("anything", sa.JSON, system=True),
)
N, X, AMOUNT, SEEN, J, ANYTHING = T.c
NAIVE = datetime.fromisoformat("2026-01-02T03:04:05.000006")
AWARE = datetime.fromisoformat("2026-01-02T03:00+02:00")
DOCUMENT = {"a": {"b": 1, "it's": [1, "2"]}, "s": "x", "f": 2.5, "t": True, "z": None}
ROWS = [
    (4, 2.0, Decimal("10.00"), NAIVE, DOCUMENT, [1, {"a": 2}]),
    (7, 2.5, Decimal("0.25"), NAIVE.replace(year=2027), {"a": {"b": 2}, "s": 5, "f": 3, "t": False}, "text"),
    (9, None, None, None, {}, 1.5),
]
VALUES = [
    *T.c,
    *(N / 2, N // 2, N * 1.5, N * Decimal("1.50"), N + AMOUNT, AMOUNT * 2, X * 2, sa.literal(1) / 2),
    *(cast(N, sa.Numeric(10, 2)), cast(X, sa.Numeric), cast(N, sa.Float), cast(AMOUNT, sa.Integer)),
    *(func.coalesce(AMOUNT, 0), func.coalesce(SEEN, NAIVE), SEEN > NAIVE, SEEN.in_([NAIVE])),
    *(J["a"], J["a", "b"], J["a", "it's", 1], J["absent", 0], J["a"]["it's", 0], ANYTHING[1, "a"]),
    *(J["s"].as_string(), J["s"].as_string() == "5", J["z"].as_string(), J["absent"].as_string().is_(None)),
    *(J["a", "it's", 1].as_integer(), J["f"].as_float(), J["f"].as_numeric(9, 2), J["t"].as_boolean()),
]
TOTALS = [
    *(func.sum(N), func.sum(X), func.sum(AMOUNT), func.sum(N / 2), func.sum(cast(N, sa.Numeric(10, 2)))),
    *(func.avg(N), func.avg(N, type_=sa.Numeric(10, 2)).filter(N < 9), func.count() / 2, func.max(SEEN)),
]
GROUPS = [J["a", "b"].as_integer(), J["s"].as_string(), func.coalesce(SEEN, NAIVE)]


@pytest.fixture
def ours(engine):
    T.create(engine)
    with engine.begin() as connection:
        connection.execute(T.insert().values(ROWS))
        yield connection


def typed(result):
    """SQLite returns times without their zone."""
    rows = [
        [each.replace(tzinfo=None) if isinstance(each, datetime) else each for each in row] for row in result
    ]
    return [[(each, type(each)) for each in row] for row in rows]


@pytest.mark.system
def test_values_have_the_classes_of_sqlite(ours, subtests):
    statements = [
        *[sa.select(each).select_from(T).order_by(N) for each in VALUES],
        *[sa.select(each).select_from(T) for each in TOTALS],
        *[sa.select(each, func.count()).group_by(each).order_by(each.nulls_last()) for each in GROUPS],
        sa.select(func.coalesce(N, 0), func.count())
        .group_by(func.coalesce(N, 0))
        .order_by(func.coalesce(N, 0)),
        T.update().where(N == 4).values(seen=NAIVE, n=J["a", "b"].as_integer()).returning(SEEN, N / 2),
    ]
    reference = sa.create_engine("sqlite://")
    with reference.begin() as theirs:
        T.create(theirs)
        theirs.exec_driver_sql("ALTER TABLE t ADD anything JSON")
        theirs.execute(T.insert().values(ROWS))
        for place, statement in enumerate(statements):
            with subtests.test(place=place):
                assert typed(ours.execute(statement)) == typed(theirs.execute(statement))
    reference.dispose()


def test_decimals_get_their_scale_and_lose_no_digit(ours):
    long = Decimal("9" * 40 + ".01")
    columns = cast(N, sa.Numeric(10, 2)), AMOUNT * AMOUNT, sa.literal(long), N * Decimal("1E-12")
    row = ours.execute(sa.select(*columns).where(N == 7)).one()
    assert [*map(str, row)] == ["7.00", "0.0625", str(long), "7E-12"]


def test_a_plain_datetime_is_stored_as_utc(ours, engine):
    ours.execute(T.insert().values(n=1, seen=AWARE))
    zoned = sa.type_coerce(SEEN, sa.DateTime(timezone=True))
    reflected = sa.Table("t", sa.MetaData(), autoload_with=ours).c.seen
    expected = [AWARE, NAIVE.replace(tzinfo=UTC)]
    for column in (SEEN, zoned, reflected):
        assert ours.scalars(sa.select(column).order_by(column).limit(2)).all() == expected
    assert ours.scalar(sa.select(func.min(SEEN))) == AWARE
    with pytest.raises(sa.exc.ProgrammingError):
        ours.execute(sa.select(N).where(zoned == sa.literal(NAIVE, zoned.type)))


def test_pandas_writes_times_without_a_zone(engine):
    pd.DataFrame({"seen": [NAIVE]}).to_sql("times", engine, index=False)
    assert list(pd.read_sql("times", engine)["seen"]) == [NAIVE.replace(tzinfo=UTC)]
