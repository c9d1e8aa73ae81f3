"""SQLAlchemy and pandas on a real node, with SQLite as the reference."""

from datetime import UTC, date, datetime
from decimal import Decimal

import pandas as pd
import pytest
import sqlalchemy as sa

from node import limits

pytestmark = pytest.mark.system

METADATA = sa.MetaData()
T = sa.Table(
    "order",
    METADATA,
    sa.Column("n", sa.Integer, nullable=False, index=True),
    sa.Column("Value", sa.String(20)),
    sa.Column('a "b"?%', sa.Float),
    sa.Column("paid", sa.Boolean),
    sa.Column("day", sa.Date),
)
N, VALUE, ODD, PAID, DAY = T.c
ROWS = [
    dict(
        zip(
            T.c.keys(), (n, ["it's", "5%", None][n % 3], n / 2, n % 2 == 0, date(2026, 1, 1 + n)), strict=True
        )
    )
    for n in range(9)
]


def statements():
    other, numbers = T.alias(), sa.select(N).order_by(N)
    large = sa.select(N, VALUE).where(N > 4).cte()
    return [
        sa.select(T).order_by(N.desc()).limit(3).offset(1),
        numbers.offset(7).with_for_update(),
        numbers.where(N.in_([1, 3]) | VALUE.is_(None)),
        numbers.where(N.in_([])),
        numbers.where(N.not_in([]), ~PAID),
        numbers.where(PAID.is_(True), DAY.between(date(2026, 1, 2), date(2026, 1, 7))),
        numbers.where(VALUE.contains("%", autoescape=True) | VALUE.ilike("IT%")),
        numbers.where(VALUE.is_distinct_from("5%")),
        numbers.where(sa.tuple_(N, VALUE).in_([(0, "it's"), (1, "x")])),
        numbers.where(N.in_(sa.select(other.c.n * 2))),
        numbers.where(sa.exists().where(other.c.n == N * 4)),
        numbers.where(sa.select(sa.func.avg(other.c.n)).scalar_subquery() < N),
        sa.select(N, sa.select(sa.func.count()).where(other.c.n < N).scalar_subquery()).order_by(N),
        sa.select(N / 2, N // 2, N % 2, VALUE + "!", sa.cast(N, sa.String), N, N).order_by(N),
        sa.select(sa.case((N > 3, "high"), else_="low"), sa.extract("day", DAY)).order_by(N),
        sa.select(PAID, sa.func.sum(ODD), sa.func.count()).group_by(PAID).having(sa.func.count() > 4),
        sa.select((N % 2).label("odd"), sa.func.count()).group_by("odd").order_by("odd"),
        sa.select(rest := N % 3, sa.func.count()).group_by(rest).order_by(rest),
        sa.select(text := sa.func.coalesce(VALUE, "'?%"), sa.func.count()).group_by(text).order_by(text),
        sa.select(sa.func.count(VALUE.distinct()), sa.func.coalesce(sa.func.max(N), 0)),
        sa.select(N, other.c.n).outerjoin_from(T, other, other.c.n == N * 3).order_by(N),
        sa.select(large).order_by(large.c.n),
        sa.select(sa.func.sum(N).over(order_by=N, rows=(-1, 0))).order_by(N),
        sa.union(sa.select(N).where(N < 2), sa.select(N + 1).where(N > 6)).order_by("n"),
        sa.update(T).where(N == 1).values(n=N + 10, Value=None).returning(N, VALUE),
        sa.delete(T).where(N == 2).returning(ODD),
        sa.insert(T).values(n=20).returning(N, DAY),
        sa.insert(T).from_select(["n"], sa.select(other.c.n + 30).where(other.c.n == 3)).returning(N),
        sa.select(T).order_by(N),
    ]


def test_statements_give_the_rows_of_sqlite(engine, subtests):
    reference = sa.create_engine("sqlite://")
    with engine.begin() as ours, reference.begin() as theirs:
        for each in (ours, theirs):
            METADATA.create_all(each)
            each.execute(sa.insert(T), ROWS)
        for statement in statements():
            with subtests.test(str(statement)):
                assert ours.execute(statement).all() == theirs.execute(statement).all()
    reference.dispose()
    next(iter(T.indexes)).drop(engine)
    METADATA.drop_all(engine)
    assert sa.inspect(engine).get_table_names() == ["notes", "postings"]


def test_a_declared_table_is_reflected(engine, books):
    books.query("CREATE UNIQUE INDEX one ON postings (account, n)")
    table = sa.Table("postings", sa.MetaData(), autoload_with=engine)
    assert (table.c.amount.type.precision, table.c.amount.type.scale) == (30, 2)
    assert [each.name for each in table.c if not each.nullable] == ["account"]
    assert [(each.unique, each.columns.keys()) for each in table.indexes] == [(True, ["account", "n"])]
    row = (
        "a",
        Decimal("9" * 28 + ".01"),
        datetime(2026, 1, 2, 3, 4, 5, 6, UTC),
        date(2026, 1, 2),
        1,
        2.0,
        True,
    )
    row += ([{"part": Decimal("0.125")}],)
    with engine.begin() as connection:
        key = connection.execute(table.insert().values(row)).lastrowid
    with engine.connect() as connection:
        keyed = sa.select(table, table.c.legs[0]["part"], sa.column("id")).with_hint(table, "BY id")
        assert connection.execute(keyed).all() == [(*row, Decimal("0.125"), key)]
        computed = sa.select(sa.cast(table.c.booked, sa.Date), sa.func.now())
        day, now = connection.execute(computed).one()
        assert (day, now.tzinfo) == (date(2026, 1, 2), UTC)
    with pytest.raises(sa.exc.IntegrityError), engine.begin() as connection:
        connection.execute(table.insert().values(row))
    with pytest.raises(sa.exc.NoSuchTableError):
        sa.Table("absent", sa.MetaData(), autoload_with=engine)
    with pytest.warns(sa.exc.SAWarning, match="notes"):
        table.metadata.reflect(engine)


def test_pandas_reads_and_writes(engine, monkeypatch):
    assert list(pd.read_sql("SELECT * FROM postings", engine).columns[:2]) == ["account", "amount"]
    amounts = [Decimal("90000000000000000.01") + n for n in range(20)]
    frame = pd.DataFrame({"account": "a", "amount": amounts, "booked": pd.Timestamp("2026-01-01T00:00Z")})
    assert frame.to_sql("postings", engine, if_exists="append", index=False) == 20
    frame[["account", "booked"]].to_sql("copy", engine)
    monkeypatch.setattr(limits, "QUERY_ROWS_MAX", 10)
    assert sorted(pd.read_sql("postings", engine, coerce_float=False)["amount"]) == amounts
    assert [len(each) for each in pd.read_sql("SELECT * FROM copy", engine, chunksize=15)] == [15, 5]
    total = sa.text("SELECT SUM(amount) AS s FROM postings WHERE account = :a")
    assert pd.read_sql(total, engine, params={"a": "a"}, coerce_float=False)["s"][0] == sum(amounts)


def test_a_frame_is_written_whole_or_not_at_all(few_rows, engine, books):
    options = {"if_exists": "append", "index": False}
    with pytest.raises(sa.exc.DataError):
        pd.DataFrame({"account": "a", "amount": ["1", "x"]}).to_sql(
            "postings", engine, chunksize=1, **options
        )
    large = pd.DataFrame({"account": ["a"] * 1001})
    with pytest.raises(sa.exc.NotSupportedError):
        large.to_sql("postings", engine, **options)
    assert large.to_sql("postings", engine.execution_options(isolation_level="AUTOCOMMIT"), **options) == 1001
    assert books.query("SELECT COUNT(*) AS n FROM postings") == [{"n": 1001}]


def test_a_url_has_nodes_and_a_token():
    engine = sa.create_engine("stele://:secret@[::1]/books?host=127.0.0.1:7401&tls=true")
    arguments, options = engine.dialect.create_connect_args(engine.url)
    assert (*arguments, options["token"]) == (
        "https://[::1]:7400,https://127.0.0.1:7401",
        "books",
        "secret",
    )
    for url in ("stele://127.0.0.1", "stele://127.0.0.1/books?ssl=true", "stele://secret@127.0.0.1/books"):
        with pytest.raises(sa.exc.ArgumentError):
            sa.create_engine(url)


def test_keys_are_created_and_reflected(engine):
    tables = sa.MetaData()
    part = sa.Table("part", tables, sa.Column("id", sa.Integer, primary_key=True))
    sa.Table("kit", tables, sa.Column("part", sa.ForeignKey("part.id")))
    tables.create_all(engine)
    with engine.begin() as connection:
        connection.execute(part.insert(), [{"id": 1}, {"id": 2}])
    kit = sa.Table("kit", sa.MetaData(), autoload_with=engine)
    (reference,) = kit.foreign_keys
    assert (reference.target_fullname, reference.column.primary_key) == ("part.id", True)
    with pytest.raises(sa.exc.IntegrityError), engine.begin() as connection:
        connection.execute(kit.insert().values(part=3))
    tables.drop_all(engine)
