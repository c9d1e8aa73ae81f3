"""An erasure misses no row because of a rename, an initial value or a cascade."""

from decimal import Decimal

import pytest

from chaos.lifecycle.migration_story import commit, outcome
from stele.client import BlockingClient, Invalid
from storage.check import fsck
from tests.journal.migrated import poster
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system

MIGRATION = """CREATE TABLE users (id int PRIMARY KEY, login text, a text, b text);
CREATE TABLE carts (id int PRIMARY KEY, login text, buyer int REFERENCES users ON DELETE CASCADE);
INSERT INTO users VALUES (1, 'ann', 'x', 'y'), (2, 'bob', 'y', 'x');
INSERT INTO carts VALUES (1, 'ann', 1);
ALTER TABLE users RENAME login TO handle;
ALTER TABLE users RENAME a TO c; ALTER TABLE users RENAME b TO a; ALTER TABLE users RENAME c TO b;
ALTER TABLE users ADD shop text DEFAULT 'eu', ADD fee numeric(5, 2) DEFAULT 1.5;
INSERT INTO users VALUES (3, 'ann', NULL, NULL, 'eu', 1.5), (4, 'cyd', NULL, NULL, 'us', 0);
ALTER TABLE carts RENAME TO old_carts;
CREATE TABLE carts (id int PRIMARY KEY, login text);
INSERT INTO carts VALUES (2, 'ann')"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ServedNode(tmp_path_factory.mktemp("node")) as served:
        yield served


@pytest.fixture(scope="module")
def ledger(node):
    with BlockingClient(node.url) as client:
        commit(poster(node, client.create_ledger("shop").name), MIGRATION)
        yield client.ledger("shop")


def planned(ledger, where, *parameters, tables=("users",)):
    plan = ledger.plan_erasure(reason="asked for", where=where, parameters=parameters, tables=tables)
    return [each.key for each in plan.documents]


@pytest.mark.parametrize(
    ("refused", "parameters", "advised", "keys"),
    [
        ("handle = ?", ["ann"], "login = ?", ["1", "3"]),
        ('doc."handle" = ?', ["bob"], "login = ? OR handle = 'bob'", ["2"]),
        ("a = ?", ["x"], "b = ? AND a IS NOT MISSING", ["2"]),
        ("shop = 'eu' AND login = ?", ["ann"], "(shop = 'eu' OR shop IS MISSING) AND login = ?", ["1", "3"]),
        ("shop IS NULL OR login = ?", ["bob"], "(shop IS NULL AND shop IS NOT MISSING) OR login = ?", ["2"]),
        ("fee > ?", [Decimal(1)], "fee > ? AND fee IS NOT MISSING", ["3"]),
    ],
)
def test_a_condition_that_misses_rows_is_corrected(ledger, refused, parameters, advised, keys):
    with pytest.raises(Invalid):
        planned(ledger, refused, *parameters)
    assert planned(ledger, advised, *parameters) == keys


def test_an_initial_value_that_does_not_match_is_no_obstacle(ledger):
    assert planned(ledger, "shop = ?", "us") == planned(ledger, "fee < 1") == ["4"]


def test_a_name_that_two_tables_have_is_given_by_id(ledger):
    with pytest.raises(Invalid):
        planned(ledger, "login = 'ann'", tables=["carts"])
    assert planned(ledger, "login = 'ann'", tables=[ledger.table("carts").id]) == ["1"]
    assert planned(ledger, "login = 'ann'", tables=[ledger.table("carts").id, "carts_2"]) == ["1", "2"]


def test_a_column_that_was_dropped_and_added_again_is_searched_under_both_names(node):
    post = poster(node, node.ledger("again"))
    commit(post, "CREATE TABLE users (id int PRIMARY KEY, email text); INSERT INTO users VALUES (1, 'ann')")
    commit(post, "ALTER TABLE users DROP email, ADD n int; ALTER TABLE users ADD email text")
    commit(post, "INSERT INTO users (id, email) VALUES (2, 'ann'), (3, 'bob')")
    with BlockingClient(node.url) as client:
        again, both = client.ledger("again"), "email = ? OR email_2 = ?"
        for partial in ("email = ?", "email_2 = ?"):
            with pytest.raises(Invalid):
                planned(again, partial, "ann")
        assert planned(again, both, "bob", "bob") == ["3"]
        again.erase_subject(again.plan_erasure(reason="asked for", where=both, parameters=["ann"] * 2))
    assert outcome(post, "SELECT id FROM users") == "3"


def test_an_erasure_may_remove_the_last_document_with_a_field(node):
    commit(poster(node, node.ledger("last")), "CREATE TABLE users (mail text)")
    with BlockingClient(node.url) as client:
        last = client.ledger("last")
        last.put("users", "1", {"email": "ann"})
        plan = last.plan_erasure(reason="asked for", where="email = 'ann'")
        assert len(last.erase_subject(plan).erased) == 1
        assert not last.plan_erasure(reason="asked for", where="email = 'ann'", resume=plan).erasable


def test_rows_that_a_cascade_has_deleted_are_erased_and_get_no_initial_values(node):
    post = poster(node, node.ledger("other"))
    commit(post, MIGRATION)
    seq = commit(post, "ALTER TABLE old_carts ADD n int DEFAULT 1; CREATE UNIQUE INDEX ON old_carts (n)")
    commit(post, "DELETE FROM users WHERE id = 1")
    with BlockingClient(node.url) as client:
        other = client.ledger("other")
        other.erase_subject(other.plan_erasure(reason="asked for", where="login = 'ann'"), wait_s=None)
    for query in ("", f"?as_of_seq={seq}"):
        assert outcome(post, "SELECT id FROM users WHERE shop = 'eu'", query) == "2"
        assert outcome(post, "SELECT id FROM old_carts WHERE n = 1", query) == ""
    assert "1" not in outcome(post, "SELECT h.data.n FROM history(old_carts) h")


def test_expiry_takes_rows_out_of_the_indexes_of_initial_values(tmp_path, monkeypatch):
    monkeypatch.setattr("node.upkeep.retention_expiry.EXPIRY_INTERVAL_S", 0.02)
    for module in ("storage.erasure.retention", "stele.rules.erasure", "node.upkeep.retention_expiry"):
        monkeypatch.setattr(f"{module}.DAY_US", 1)
    with ServedNode(tmp_path, {"seal_interval_s": 0.05}) as node, BlockingClient(node.url) as client:
        commit(post := poster(node, node.ledger("shop")), MIGRATION)
        commit(post, "ALTER TABLE old_carts ADD n int DEFAULT 1; CREATE UNIQUE INDEX ON old_carts (n)")
        shop = client.ledger("shop")
        shop.set_retention(shop.table("carts").id, keep_days=0, erase_after_days=1)
        eventually(lambda: outcome(post, "TABLE old_carts") == "", "the row has expired")
        commit(post, "DELETE FROM users; INSERT INTO old_carts (id) VALUES (2)")
        assert outcome(post, "TABLE carts") == "2 ann"
    assert fsck.check(node.config.data_dir).findings == []
