"""An administrator who gives a table's label for its stored name acts on no other table."""

import re

import pytest

from chaos.lifecycle.migration_story import commit, outcome
from stele.cli.main import run
from stele.client import BlockingClient, Invalid, NotFound
from stele.common.observer import Observer
from stele.format.signed_write import ApprovalRule
from stele.period.copying import copy_definitions, copy_grants
from tests.journal.migrated import poster
from tests.node.served import ServedNode
from tests.storage.snapshot.test_protected import ADA

pytestmark = pytest.mark.system

SWAP = """CREATE TABLE inv (id int PRIMARY KEY); INSERT INTO inv VALUES (1);
ALTER TABLE inv RENAME TO inv_old; CREATE TABLE inv (id int PRIMARY KEY); INSERT INTO inv VALUES (1)"""
RULES = [ApprovalRule("erase", 1, (ADA.verifier_key(),))]

# Each returns the table that it has acted on.
ACTS = {
    "hold": lambda ledger, table: ledger.place_hold(table, reason="case").table_id,
    "retention": lambda ledger, table: ledger.set_retention(table, keep_days=1).table_id,
    "rules": lambda ledger, table: ledger.set_approval_rules(table, RULES) or with_rules(ledger),
    "erasure": lambda ledger, table: ledger.erase(table, "1", "all", reason="asked").table,
    "preview": lambda ledger, table: ledger.plan_versions(table, "1", "all", reason="r").documents[0].table,
    "effects": lambda ledger, table: ledger.erasure_effects(table, "1") and table,
    "plan": lambda ledger, table: (
        ledger.plan_erasure(reason="r", prefix="1", tables=[table]).documents[0].table
    ),
    "drop": lambda ledger, table: ledger.drop_table(table).id,
}


def with_rules(ledger):
    return [each.id for each in ledger.tables() if ledger.approval_rules(each.name).rules][-1]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.fixture
def client(node):
    with BlockingClient(node.url) as opened:
        yield opened


@pytest.fixture
def ledger(node, client, request):
    name = re.sub(r"\W", "-", request.node.name)
    commit(poster(node, client.create_ledger(name).name), SWAP)
    return client.ledger(name)


def advised(act):
    """The ids in the refusal of an act: of the table with the stored name, and of the one with the label."""
    with pytest.raises(Invalid) as refused:
        act()
    return re.findall(r"\w+@\d+", str(refused.value))[:2]


@pytest.mark.parametrize("act", ACTS)
def test_a_name_of_two_tables_is_refused_and_either_id_works(ledger, act):
    before = ledger.tables()
    ids = advised(lambda: ACTS[act](ledger, "inv"))
    assert ids == [each.id for each in before]
    assert (ledger.tables(), ledger.get("inv", "1").data) == (before, {"id": 1})
    assert [ACTS[act](ledger, each) for each in ids] == ids


def test_a_request_to_erase(ledger):
    ledger.set_approval_rules(ledger.table("inv").id, RULES)
    stored, _ = advised(lambda: ledger.request_erasure("inv", "1", reason="asked"))
    assert ledger.request_erasure(stored, "1", reason="asked").table == "inv"


def test_a_drop_in_partiql_and_the_label_of_a_dropped_table(ledger):
    ids = advised(lambda: ledger.query("DROP TABLE inv"))
    ledger.query("DROP TABLE inv_2")
    assert advised(lambda: ledger.place_hold("inv", reason="case")) == ids
    with pytest.raises(NotFound):
        ledger.set_retention("inv@99", keep_days=1)


def test_a_label_alone_is_answered_with_the_stored_name(ledger):
    stored = ledger.table("inv").id
    for act in (*ACTS.values(), lambda *_: ledger.table("inv_old")):
        with pytest.raises(NotFound, match=stored):
            act(ledger, "inv_old")
    ledger.drop_table(stored)
    with pytest.raises(NotFound, match=stored):
        ledger.query("UNDROP TABLE inv_old")


def test_the_commands_take_ids(node, ledger):
    def stele(*arguments):
        return run([*arguments, "--endpoints", node.url])

    for table, is_refused in (("inv", True), (ledger.table("inv").id, False)):
        days = "--keep-days", "0", "--erase-after-days", "9", "--yes"
        assert bool(stele("retention", "set", ledger.name, table, *days)) == is_refused
        rule = "put", "--approver", ADA.verifier_key(), "--required", "1"
        assert bool(stele("approval", "require", ledger.name, table, *rule)) == is_refused


def test_grants_and_their_copies_in_a_series(start_for_module, tmp_path):
    cluster = start_for_module(access_control=True)
    with BlockingClient(cluster.endpoints, token=cluster.token) as admin:
        ledger = admin.ledger(admin.create_ledger("a").name)
        admin.add_grant("early", "reader", ledger="a", table="inv_old")
        (tmp_path / "1.sql").write_text(f"\\dialect postgres\n{SWAP};")
        ledger.apply_schema(tmp_path)

        def granted(name="a"):
            return {each.table for each in admin.grants() if (each.principal, each.ledger) == ("app", name)}

        ids = advised(lambda: admin.add_grant("app", "reader", ledger="a", table="inv"))
        for table in ("inv_old", "inv@99"):
            with pytest.raises(NotFound):
                admin.add_grant("app", "reader", ledger="a", table=table)
        assert not granted()
        for table in (*ids, "later"):
            admin.add_grant("app", "reader", ledger="a", table=table)
        ledger.set_retention(ids[0], keep_days=1)
        ledger.set_approval_rules(ids[0], RULES)
        following = admin.ledger(admin.create_ledger("b").name)
        copy_definitions(ledger, following, None, Observer())
        copy_grants(admin, "a", "b", Observer())
        assert granted() == granted("b") == {"inv", "inv_2", "later"}
        assert following.retention("inv").keep_days == 1
        assert advised(lambda: admin.remove_grant("app", "reader", ledger="a", table="inv")) == ids
        admin.remove_grant("app", "reader", ledger="a", table=ids[1])
        admin.remove_grant("early", "reader", ledger="a", table="inv_old")
        assert granted() == {"inv", "later"}


def test_partiql_writes_no_field_that_is_only_the_label_of_a_column(node, ledger):
    post = poster(node, ledger.name)
    commit(
        post, "CREATE TABLE c (id int PRIMARY KEY, mail text, tier text); INSERT INTO c VALUES (1, 'a', 'b')"
    )
    commit(post, "ALTER TABLE c RENAME mail TO email; ALTER TABLE c DROP tier; ALTER TABLE c ADD tier text")
    for statement, label, stored in (
        ("UPDATE c SET {} = 'x'", "email", "mail"),
        ("UPDATE c AS d SET d.{} = 'y'", "tier", "tier_2"),
        ("INSERT INTO c VALUE {{'id': 2, '{}': 'z'}}", "email", "mail"),
    ):
        with pytest.raises(Invalid, match=stored):
            ledger.query(statement.format(label))
        ledger.query(statement.format(stored))
    ledger.query("UPDATE c SET note = 'undeclared' REMOVE tier")
    assert outcome(post, "TABLE c") == "1 x y, 2 z None"
