"""PartiQL refuses to read a column by its label, or in a document that has only its initial value."""

# ruff: noqa: S608

from decimal import Decimal

import psycopg
import pytest
import sqlalchemy
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import BlockingClient, Invalid, TrustPolicy, verify_query_receipt
from stele.format.limits import TRANSACTION_ROWS_MAX
from stele.format.note import SigningKey
from stele.query.syntax.tokens import PERMISSIVE
from tests.gateway.test_definition_steps import define
from tests.node.conftest import node  # noqa: F401
from tests.node.qldb.journals import Ledger

pytestmark = pytest.mark.system

ADDED = (
    "ALTER TABLE hz ADD state text NOT NULL DEFAULT 'open', ADD credit int DEFAULT 5, "
    """ADD more jsonb DEFAULT '{"a": 1}', ADD tags jsonb DEFAULT '[{"a": 1}]'"""
)
STORE = "UPDATE hz SET state = state, credit = credit, more = more, tags = tags"

READS = {
    "SELECT VALUE id FROM hz WHERE state = 'open'": [1, 2],
    "SELECT VALUE id FROM hz WHERE state IS NULL": [],
    "SELECT VALUE id FROM hz WHERE STATE <> 'done'": [1, 2],
    "SELECT VALUE id FROM hz t WHERE t.\"state\" IN ('open')": [1, 2],
    "SELECT VALUE t['state'] FROM hz t": ["open", "open", "done"],
    "SELECT VALUE t[CAST('sta' || 'te' AS STRING)] FROM hz t WHERE id = 1": ["open"],
    "SELECT hz.State FROM hz WHERE id = 1": [{"State": "open"}],
    "SELECT VALUE COALESCE(state, 'none') FROM hz WHERE n = 1": ["open"],
    "SELECT VALUE more.a FROM hz": [1, 1, 1],
    "SELECT VALUE e.a FROM hz t, t.tags e": [1, 1, 1],
    "SELECT VALUE SUM(credit) FROM hz": [15],
    "SELECT VALUE COUNT(state) FROM hz": [3],
    "SELECT VALUE MAX(state) FROM hz": ["open"],
    "SELECT VALUE COUNT(*) FROM hz GROUP BY state ORDER BY state": [1, 2],
    "SELECT state AS s FROM hz GROUP BY s ORDER BY s": [{"s": "done"}, {"s": "open"}],
    "SELECT state FROM hz GROUP BY 1 ORDER BY 1": [{"state": "done"}, {"state": "open"}],
    "SELECT VALUE id FROM hz ORDER BY state, id LIMIT 1": [3],
    "SELECT state FROM hz ORDER BY state LIMIT 1": [{"state": "done"}],
    "SELECT * FROM hz WHERE id = 0 OR state = 'none'": [],
    "SELECT VALUE SUM(credit) OVER (ORDER BY id) FROM hz": [5, 10, 15],
    "SELECT VALUE COUNT(*) FROM hz a JOIN hz b ON a.state = b.state": [5],
    "SELECT VALUE COUNT(*) FROM loose l JOIN hz h ON l.wanted = h.state": [2],
    "SELECT VALUE COUNT(*) FROM loose l JOIN hz h ON l.wanted <= h.state": [2],
    "SELECT VALUE COUNT(*) FROM loose LEFT JOIN hz ON wanted = state": [2],
    "SELECT VALUE id FROM hz WHERE EXISTS (SELECT 1 FROM loose WHERE wanted = hz.state)": [1, 2],
    "SELECT VALUE id FROM hz WHERE EXISTS (SELECT 1 FROM named WHERE wanted = state)": [1, 2],
    "SELECT VALUE 1 FROM loose WHERE EXISTS (SELECT 1 FROM hz WHERE state = loose.wanted)": [1],
    "SELECT VALUE 1 FROM loose WHERE wanted IN (SELECT state FROM hz)": [1],
    "SELECT VALUE x.state FROM (SELECT * FROM hz) x WHERE x.id = 1": ["open"],
    "WITH q AS (SELECT t.* FROM hz t) SELECT VALUE SUM(credit) FROM q": [15],
    "SELECT VALUE SUM(credit) FROM (SELECT * FROM hz UNION ALL SELECT * FROM hz) x": [30],
    "SELECT * FROM hz UNION ALL SELECT * FROM hz ORDER BY state DESC, id LIMIT 1": [
        {"id": 1, "n": 1, "state": "open", "credit": 5, "more": {"a": 1}, "tags": [{"a": 1}]}
    ],
    "SELECT VALUE d.state FROM hz t LET t AS d WHERE id = 1": ["open"],
    "SELECT VALUE COLL_SUM(g[*].t.credit) FROM hz t GROUP BY n > 0 GROUP AS g": [15],
    "SELECT t.state EXCLUDE t.n FROM hz t WHERE id = 1": [{"state": "open"}],
    "SELECT VALUE SUM(r.data.credit) FROM _ql_committed_hz r": [15],
    "SELECT VALUE SUM(credit) FROM hz h, loose l WHERE l.credit IS MISSING": [15],
    "SELECT VALUE SUM(a.credit) FROM hz a, hz b WHERE b.id = 3 AND b.credit IS NOT MISSING": [15],
    "SELECT VALUE SUM(credit) FROM hz WHERE hz.address.credit IS MISSING": [15],
    "SELECT VALUE SUM(credit) FROM hz WHERE EXISTS (SELECT 1 FROM loose WHERE credit IS MISSING)": [15],
    "SELECT VALUE SUM(credit) FROM hz WHERE 1 IN (SELECT 1 FROM loose l WHERE l.credit IS MISSING)": [15],
    "SELECT VALUE SUM(t.credit) FROM hz t WHERE 1 IN (SELECT 1 FROM loose t WHERE t.credit IS MISSING)": [15],
    "SELECT VALUE SUM(credit) FROM hz WHERE 1 IN (SELECT 1 FROM hz WHERE credit IS NOT MISSING)": [15],
}

AS_VALUES = {
    "SELECT VALUE SUM(x.credit) FROM {}[*] x": [15],
    "SELECT VALUE SUM(c) FROM {}[*].credit c": [15],
    "SELECT VALUE SUM(credit) FROM ({0} UNION ALL {0}) x": [30],
}

WRITES = [
    "DELETE FROM hz WHERE state IS NULL",
    "UPDATE hz SET n = 0 WHERE state = 'open'",
    "UPDATE hz SET credit = COALESCE(credit, 0) + 1",
    "UPDATE hz SET n = 0 RETURNING state",
    "UPDATE hz SET more.b = 2",
    "UPDATE hz REMOVE more.a",
    "FROM hz t, t.tags e SET e.a = 2",
    "FROM hz t INSERT INTO t.tags VALUE 2",
    "INSERT INTO loose SELECT state FROM hz",
]


@pytest.fixture
def sql(database):
    with psycopg.connect(database.dsn, autocommit=True) as connection:
        yield connection.execute


@pytest.fixture
def ledger(stele_blocking_ledger, sql):
    """The rows 1 and 2 of `hz` are older than its columns with initial values. Row 3 has the fields."""
    sql("CREATE TABLE hz (id int PRIMARY KEY, n int)")
    sql("INSERT INTO hz VALUES (1, 1), (2, 2)")
    sql(ADDED)
    sql("INSERT INTO hz (id, n, state) VALUES (3, 3, 'done')")
    stele_blocking_ledger.query("CREATE TABLE loose")
    stele_blocking_ledger.put("loose", "a", {"wanted": "open"})
    sql("CREATE TABLE named (wanted text); INSERT INTO named VALUES ('open')")
    return stele_blocking_ledger


def answered(ledger, statements, **options):
    """The statements that are not refused because of an initial value, with their rows or errors."""
    found = {}
    for each in statements:
        try:
            found[each] = ledger.query(each, **options)
        except Invalid as error:
            if "initial value" not in str(error):
                found[each] = error
    return found


@pytest.mark.parametrize("hint", ["", PERMISSIVE])
@pytest.mark.parametrize("indexes", [[], ["n", "state", "n, credit"]])
def test_a_read_fails_until_the_values_are_stored(sql, ledger, hint, indexes):
    for each in indexes:
        sql(f"CREATE INDEX ON hz ({each})")
    reads = {hint + statement: rows for statement, rows in READS.items()}
    assert answered(ledger, reads) == {}
    sql(STORE)
    assert answered(ledger, reads) == reads


@pytest.mark.parametrize("hint", ["", PERMISSIVE])
def test_the_table_is_a_value_only_as_a_subquery(sql, ledger, hint):
    direct = [hint + each.format("hz") for each in AS_VALUES]
    advised = {hint + each.format("(SELECT * FROM hz)"): rows for each, rows in AS_VALUES.items()}
    assert answered(ledger, [*direct, *advised]) == {}
    sql(STORE)
    assert answered(ledger, [*direct, *advised]) == advised


def test_a_write_that_reads_the_column_changes_nothing(sql, ledger):
    before = ledger.table("hz").read_seq
    assert answered(ledger, WRITES) == {}
    assert ledger.table("hz").read_seq == before
    sql(STORE)
    for each in WRITES:
        ledger.query(each)
    assert sql("SELECT count(*), sum(credit) FROM hz WHERE more = '{\"b\": 2}'").fetchone() == (3, 18)


@pytest.mark.parametrize("indexes", [[], ["n"]])
def test_a_statement_that_needs_no_initial_value_is_answered(sql, ledger, indexes):
    for each in indexes:
        sql(f"CREATE INDEX ON hz ({each})")
    ledger.put("hz", "3", ledger.get("hz", "3").data | {"address": {}})
    expected = {
        "SELECT * FROM hz WHERE id = 1": [{"id": 1, "n": 1}],
        "SELECT VALUE h.data.state FROM history(hz) h WHERE h.data.state = 'open'": [],
        "SELECT VALUE id FROM hz WHERE state IS MISSING OR state = 'open'": [1, 2],
        "SELECT VALUE SUM(credit) FROM hz t WHERE t['credit'] IS NOT MISSING": [5],
        "SELECT VALUE id FROM hz WHERE (CASE WHEN STATE IS MISSING THEN 1 ELSE state END) IS INT": [1, 2],
        "SELECT VALUE x.id FROM (SELECT * FROM hz) x WHERE x.state IS MISSING OR x.state = 'a'": [1, 2],
        "SELECT VALUE r.data.id FROM _ql_committed_hz r WHERE r.data.state IS MISSING": [1, 2],
        "SELECT VALUE id FROM hz h WHERE EXISTS (SELECT 1 FROM loose WHERE h.state IS MISSING)": [1, 2],
        "SELECT VALUE h.id FROM loose JOIN hz h ON h.state IS MISSING OR h.state = wanted": [1, 2],
        "SELECT VALUE l.wanted FROM loose[*] l, hz WHERE hz.id = 1": ["open"],
        "SELECT VALUE id FROM hz WHERE state = 'done' AND n = 3": [3],
        "SELECT VALUE state FROM hz ORDER BY n DESC LIMIT 1": ["done"],
        "SELECT t.address.state, l.state AS other FROM hz t, loose l WHERE t.n = 3": [{}],
        "SELECT h.state FROM loose LEFT JOIN hz h ON FALSE": [{"state": None}],
        "UPDATE hz SET state = 'x' WHERE id = 1 RETURNING state": [{"state": "x"}],
    }
    assert answered(ledger, expected) == expected


def test_a_column_with_capitals_can_be_tested_for_absence(sql, ledger):
    sql('ALTER TABLE hz ADD "dueDays" int DEFAULT 30')
    tested = 'SELECT VALUE id FROM hz WHERE "dueDays" IS MISSING'
    assert answered(ledger, [tested, 'SELECT "dueDays" FROM hz']) == {tested: [1, 2, 3]}


def test_the_past_has_the_initial_values_of_its_block(sql, stele_blocking_ledger):
    ledger, text = stele_blocking_ledger, "SELECT VALUE COUNT(*) FROM hz {} WHERE state IS NULL"
    sql("CREATE TABLE hz (id int PRIMARY KEY); INSERT INTO hz VALUES (1)")
    before = ledger.table("hz").read_seq
    assert ledger.query(text.format("")) == [1]  # Its plan is now cached.
    sql(ADDED)
    added = ledger.table("hz").read_seq
    assert answered(ledger, [text.format("")]) == {}
    sql(f"{STORE}; ALTER TABLE hz DROP state")
    assert ledger.query(text.format("AS OF SEQ ?"), before) == [1]
    assert ledger.query(text.format(""), as_of_seq=before) == [1]
    with pytest.raises(Invalid, match="initial value"):
        ledger.query(text.format("AS OF SEQ ?"), added)
    assert answered(ledger, [text.format("")], as_of_seq=added) == {}


@pytest.mark.parametrize("option", ["verify", "complete"])
def test_a_proved_answer_is_refused_alike(sql, ledger, option):
    ledger.query("CREATE PROVABLE INDEX ON hz (n)")
    reads = {
        "SELECT VALUE id FROM hz WHERE state = 'open'": [1, 2],
        "SELECT VALUE SUM(credit) FROM hz WHERE n > 0": [15],
        "SELECT VALUE state FROM hz WHERE id = 1": ["open"],
    }
    assert answered(ledger, reads, **{option: True}) == {}
    sql(STORE)
    assert answered(ledger, reads, **{option: True}) == reads


def test_no_receipt_is_made_but_that_of_an_older_client_verifies(ledger, stele_policy, monkeypatch):
    ledger.query("CREATE PROVABLE INDEX ON hz (n)")
    text = "SELECT VALUE SUM(credit) FROM hz WHERE n > 0"
    for cosigned in (False, True):
        with pytest.raises(Invalid, match="initial value"):
            ledger.query_receipt(text, cosigned=cosigned)
    monkeypatch.setattr("stele.complete.statement.with_unseen", lambda declaration, sql: declaration)
    text += " AND n < 9"  # Its plan is not cached.
    report = verify_query_receipt(ledger.query_receipt(text), TrustPolicy.parse(stele_policy))
    assert report.rows == [5]
    assert any("initial value" in each for each in report.rows.warnings)


@pytest.mark.parametrize(
    ("change", "stored"),
    [
        ("ALTER TABLE r RENAME old TO word", "old"),
        ("ALTER TABLE r RENAME old TO gone; ALTER TABLE r ADD word text; UPDATE r SET word = gone", None),
        (
            "ALTER TABLE r ADD word text; UPDATE r SET word = 'x'; ALTER TABLE r DROP word; "
            "ALTER TABLE r ADD word text; UPDATE r SET word = old",
            "word_2",
        ),
    ],
)
def test_a_label_is_refused_with_the_stored_name(sql, stele_blocking_ledger, change, stored):
    sql("CREATE TABLE r (id int PRIMARY KEY, old text); INSERT INTO r VALUES (1, 'open')")
    sql(change)
    for statement, rows in {
        "SELECT VALUE id FROM r WHERE {} = 'open'": [1],
        "SELECT VALUE COUNT(t.{}) FROM r t": [1],
        "DELETE FROM r WHERE {} IS NULL": [],
    }.items():
        if stored is not None:
            with pytest.raises(Invalid, match=f"write {stored}"):
                stele_blocking_ledger.query(statement.format("word"))
        assert stele_blocking_ledger.query(statement.format(stored or "word")) == rows


@pytest.mark.usefixtures("ledger")
def test_sqlalchemy_is_refused_alike(database):
    engine = sqlalchemy.create_engine(f"{database.endpoint.replace('http', 'stele')}/{database.name}")
    with engine.connect() as connection, pytest.raises(sqlalchemy.exc.DatabaseError, match="initial value"):
        connection.execute(sqlalchemy.table("hz", sqlalchemy.column("state")).select()).all()
    engine.dispose()


@pytest.mark.parametrize("verifies", [False, True])
def test_a_signed_statement_is_refused_alike(database, sql, ledger, stele_policy, verifies):
    trust = TrustPolicy.parse(stele_policy) if verifies else None
    with BlockingClient(database.endpoint, trust=trust) as client:
        signed = client.ledger(database.name, signer=SigningKey("ada", Ed25519PrivateKey.generate()))
        assert answered(signed, WRITES[:3]) == {}
        sql(STORE)
        assert [len(signed.query(each)) for each in WRITES[:3]] == [0, 2, 3]


def test_qldbs_drivers_are_refused_alike(node):  # noqa: F811
    ledger, text = Ledger(node), "SELECT VALUE SUM(fee) FROM t"
    define(node, ledger.name, "CREATE TABLE t (n int)")
    ledger.run("INSERT INTO t {'n': 1}")
    define(node, ledger.name, "ALTER TABLE t ADD fee numeric(5, 2) DEFAULT 1.5")
    with pytest.raises(Exception, match=r"BadRequest.*fee.*initial value"):
        ledger.run(text)
    ledger.run("UPDATE t SET fee = 1.5 WHERE fee IS MISSING")
    assert ledger.run(text) == [Decimal("1.5")]


def test_the_values_of_a_large_table_are_stored_in_parts(sql, stele_blocking_ledger):
    ledger, rows, text = stele_blocking_ledger, TRANSACTION_ROWS_MAX + 1, "SELECT VALUE SUM(credit) FROM hz"
    sql("CREATE TABLE hz (id int PRIMARY KEY)")
    parts = [(1, TRANSACTION_ROWS_MAX), (rows, rows)]
    for low, high in parts:
        sql(f"INSERT INTO hz SELECT n FROM generate_series({low}, {high}) n")
    sql("ALTER TABLE hz ADD credit int DEFAULT 5")
    assert sql("SELECT sum(credit) FROM hz").fetchone() == (5 * rows,)
    for low, high in parts:
        with pytest.raises(Invalid, match=r"credit.*SET column = column.*10,000"):
            ledger.query(text)
        sql(f"UPDATE hz SET credit = credit WHERE id BETWEEN {low} AND {high}")
    assert ledger.query(text) == [5 * rows]
