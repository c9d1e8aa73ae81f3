"""No rename, cascade or run of steps gets around a table's rules or a grant."""

# ruff: noqa: F811, S608

from datetime import UTC, datetime, timedelta
from itertools import count

import pytest

from chaos.lifecycle.migration_story import commit, outcome
from stele.client import BlockingClient, SteleError
from stele.format.signed_write import ApprovalRule
from tests.node.access.test_blind_writers import node  # noqa: F401
from tests.storage.snapshot.test_protected import ADA

pytestmark = pytest.mark.system

TABLES = """CREATE TABLE p (id int PRIMARY KEY);
CREATE TABLE t (id int PRIMARY KEY, a int, n serial, p int REFERENCES p ON UPDATE CASCADE ON DELETE CASCADE);
CREATE TABLE u (id int);
INSERT INTO p VALUES (1); INSERT INTO t VALUES (1, 7, 3, 1); INSERT INTO u VALUES (3);
ALTER TABLE t ADD i int DEFAULT 4"""
STEP = "CREATE TABLE z (id int)"

REPLACEMENTS = (
    "ALTER TABLE t RENAME TO v",
    "DROP TABLE t; CREATE TABLE t (id int)",
    "DROP TABLE t; ALTER TABLE u RENAME TO t",
    f"DROP TABLE t; {STEP}; ALTER TABLE z RENAME TO t",
    f'DROP TABLE t; {STEP}; ALTER TABLE z RENAME TO "T"',
)
DELETES = (
    f"DELETE FROM t; {STEP}",
    f"{STEP}; TRUNCATE t",
    f"TRUNCATE p CASCADE; {STEP}",
    f"DELETE FROM p; {STEP}",
    f"UPDATE t SET id = 5; {STEP}",
)
UPDATES = (
    f"UPDATE t SET a = 2; {STEP}",
    f"INSERT INTO t VALUES (2); {STEP}; UPDATE t SET a = 3 WHERE id = 2",
    f"UPDATE p SET id = 5; {STEP}",
    "ALTER TABLE t ADD m int DEFAULT 9",
    "ALTER TABLE t ADD m serial",
    "ALTER TABLE t DROP a; ALTER TABLE t ADD a int",
    "ALTER TABLE t DROP i",
    "ALTER TABLE t DROP i, ADD i int DEFAULT 8",
    "ALTER TABLE t RENAME a TO b",
    "ALTER TABLE t ALTER a TYPE int USING a + 1",
    "ALTER TABLE t ALTER i TYPE text USING NULL",
)
FORBIDDEN = {
    "write-once": (*REPLACEMENTS, *DELETES, *UPDATES),
    "put": (*REPLACEMENTS, *UPDATES),
    "delete": (*REPLACEMENTS, *DELETES),
    "hold": (*REPLACEMENTS, f"UPDATE t SET id = 5; {STEP}"),
    "retention": REPLACEMENTS,
}
_numbers = count()


@pytest.fixture
def client(node):
    with BlockingClient(node.url, token=node.admin) as opened:
        yield opened


@pytest.fixture
def ledger(node, client):
    made = client.ledger(client.create_ledger(f"protected{next(_numbers)}").name)
    commit(poster(node, made), TABLES)
    return made


def poster(node, ledger, token=None):
    return lambda path, body: (
        node.send(token or node.admin, "POST", f"/v1/ledgers/{ledger.name}/{path}", body).json
    )


def refusal(post, statements):
    """The first problem of a transaction, or None if it commits."""
    session = f"sessions/{post('sessions', {})['session']}"
    for each in statements.split(";"):
        if "rows" not in (answer := post(f"{session}/query", {"statement": each, "dialect": "postgres"})):
            return answer
    return None if "seq" in (answer := post(f"{session}/commit", {})) else answer


def test_a_role_on_one_table_uses_its_enums_and_changes_none(node, client, ledger):
    types = "CREATE TYPE mood AS ENUM ('ok'); CREATE TYPE hidden AS ENUM ('x')"
    commit(poster(node, ledger), f"{types}; ALTER TABLE u ADD m mood DEFAULT 'ok'")
    token = client.create_token("moody", datetime.now(UTC) + timedelta(hours=1))
    for table in ("u", "_stele_types"):
        post = poster(node, ledger, token)
        assert table == "u" or outcome(post, "SELECT 'x'::hidden") == "0A000"
        client.add_grant("moody", "admin", ledger=ledger.name, table=table)
        assert outcome(post, "SELECT m FROM u WHERE m = 'ok'::mood") == "ok"
        assert outcome(post, "ALTER TYPE mood ADD VALUE 'sad'") == "42501"


def is_protection(problem):
    slug = (problem or {}).get("type", "").rpartition(":")[2]
    return slug in ("retained", "held", "write-once", "approval-required") or (
        (problem or {}).get("sqlstate") == "42501"
    )


def protect(ledger, rule):
    if rule == "write-once":
        ledger.declare_table("t", write_once=True)
    elif rule == "hold":
        ledger.place_hold("t", key="1", reason="case 17")
    elif rule == "retention":
        ledger.set_retention("t", keep_days=30)
    else:
        ledger.set_approval_rules("t", [ApprovalRule(rule, 1, (ADA.verifier_key(),))])


@pytest.mark.parametrize("rule", FORBIDDEN)
def test_a_rule_refuses_the_whole_transaction(node, ledger, rule):
    protect(ledger, rule)
    post = poster(node, ledger)
    problems = {each: refusal(post, each) for each in FORBIDDEN[rule]}
    assert {each: found for each, found in problems.items() if not is_protection(found)} == {}
    assert outcome(post, "TABLE t") == "1 7 3 1 4"
    assert "z" not in [each.name for each in ledger.tables()]


@pytest.mark.parametrize("rule", ["hold", "retention"])
def test_kept_contents_outlast_a_dropped_column_and_a_cascade(node, ledger, rule):
    protect(ledger, rule)
    commit(
        poster(node, ledger), "ALTER TABLE t DROP a; UPDATE t SET n = 0; DELETE FROM p; DROP TABLE p CASCADE"
    )
    with pytest.raises(SteleError) as raised:
        ledger.erase("t", "1", "all", reason="asked for")
    assert raised.value.slug in ("held", "retained")
    assert [*ledger.history("t", "1")][-1].data["a"] == 7


@pytest.mark.extended
@pytest.mark.parametrize("statements", [*REPLACEMENTS[:3], DELETES[0], UPDATES[0], UPDATES[3]])
def test_a_rule_that_is_set_before_the_commit_counts(node, ledger, statements):
    def post(path, body):
        if path.endswith("commit"):
            protect(ledger, "write-once")
        return poster(node, ledger)(path, body)

    assert refusal(post, statements) is not None
    assert outcome(poster(node, ledger), "TABLE t") == "1 7 3 1 4"


@pytest.mark.parametrize("role", ["reader", None])
def test_steps_need_the_grants_of_each_table(node, ledger, role):
    for table, granted in {"p": "admin", "u": "admin", "z": "admin", "t": role}.items():
        if granted:
            token = node.token(f"clerk-{ledger.name}", granted, ledger=ledger.name, table=table)
    post, size = poster(node, ledger, token), ledger.info().size
    further = (
        "DROP TABLE p CASCADE",
        "ALTER TABLE p DROP CONSTRAINT p_pkey CASCADE",
        "ALTER TABLE u RENAME TO other",
        f"{STEP}; ALTER TABLE z RENAME TO other",
        "COMMENT ON TABLE t IS 'mine'",
        "SELECT setval('t_n_seq', 900)",
        "SELECT nextval('t_n_seq')",
    )
    assert [each for each in (*REPLACEMENTS, *DELETES, *UPDATES, *further) if not refusal(post, each)] == []
    assert ledger.info().size == size
    assert refusal(post, f"{STEP}; INSERT INTO z SELECT id FROM u; ALTER TABLE u RENAME id TO n") is None


def test_an_approved_delete_runs_its_cascade(node, client, ledger):
    ledger.set_approval_rules("p", [ApprovalRule("delete", 1, (ADA.verifier_key(),))])
    signed = client.ledger(ledger.name, signer=ADA)
    with pytest.raises(SteleError):
        ledger.query("DELETE FROM p")
    signed.query("DELETE FROM p WHERE id = 1")
    assert outcome(poster(node, ledger), "TABLE t") == ""
