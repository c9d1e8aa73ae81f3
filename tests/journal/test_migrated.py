"""After every kind of migration, each copy of a ledger gives the same answers."""

import json
from contextlib import closing

import pytest

from chaos.lifecycle.migration_story import MIGRATIONS, commit, outcome
from stele.client import BlockingClient, TrustPolicy
from stele.journal import verify_journal
from stele.verify import verify_receipt
from storage.check import fsck
from tests.cluster.members import LEDGER, Members
from tests.cluster.test_catch_up import others, outgrow
from tests.commands import stele, steled
from tests.journal import test_moving
from tests.journal.migrated import check, fill_and_erase, migrate, poster
from tests.node.served import ServedNode
from tests.sink.lake import differences, rows, sink

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]

nodes, pair = test_moving.nodes, test_moving.pair


@pytest.fixture
def post(pair, monkeypatch, tmp_path):
    monkeypatch.setenv("STELE_ENDPOINTS", pair.nodes[0].url)
    monkeypatch.setenv("STELE_STATE_DIR", str(tmp_path / "state"))
    return poster(pair.nodes[0], pair.name)


@pytest.mark.extended
def test_old_receipts_and_histories_stay(pair, post):
    receipts = []
    migrate(post, lambda: receipts.append(pair.old.receipt("players", "1", history=True)))
    policy = TrustPolicy(test_moving.key_of(pair.nodes[0])).offline()
    for each in receipts:
        verify_receipt(each, policy)
    assert [each.data for each in pair.old.history("players", "1")] == [
        None,
        {"id": 1, "team": 1, "mail": "p1@x"},
    ]
    assert [each.data["team"] for each in pair.old.history("fans", "7")] == [None, 1]
    verify_journal(pair.old)


def test_a_cascade_is_reverted_from_the_parent_down(pair, post):
    migrate(post)
    before = [outcome(post, f"TABLE {each}") for each in ("clubs", "players", "scores")]
    seq = commit(post, "DELETE FROM clubs WHERE id = 2")
    tables = ("players", "teams", "players", "fans")
    assert [stele("document", "revert", pair.name, each, seq).code for each in tables] == [4, 0, 0, 0]
    assert [outcome(post, f"TABLE {each}") for each in ("clubs", "players", "scores")] == before


def test_a_revert_leaves_out_a_dropped_column_whose_name_is_in_use_again(pair, post):
    commit(post, "CREATE TABLE dues (id int PRIMARY KEY, n int, fee numeric)")
    commit(post, "INSERT INTO dues VALUES (1, 1, 1.50)")
    commit(post, "ALTER TABLE dues DROP fee; ALTER TABLE dues ADD fee text")
    seq = commit(post, "UPDATE dues SET n = 2, fee = 'new'")
    for _ in range(2):
        assert stele("document", "revert", pair.name, "dues", seq).code == 0
    assert outcome(post, "TABLE dues") == "1 1 None"
    assert len(list(pair.old.history("dues", "1"))) == 3


def test_a_revert_starts_no_cascade(pair, post):
    commit(post, MIGRATIONS[0].statements)
    seq = commit(post, "INSERT INTO teams VALUES (9)")
    commit(post, "INSERT INTO players VALUES (9, 9)")
    assert stele("document", "revert", pair.name, "teams", seq).code == 4
    assert outcome(post, "SELECT team FROM players WHERE id = 9") == "9"


def test_an_undropped_table_has_its_labels_initial_values_and_keys(pair, post):
    migrate(post)
    before = pair.old.table("players").sql
    commit(post, "DROP TABLE players")
    pair.old.query("UNDROP TABLE players")
    assert pair.old.table("players").sql == before
    assert outcome(post, "SELECT id, mail FROM players WHERE level = 5") == "3 new@x, 4 None"
    commit(post, "DELETE FROM clubs")
    assert outcome(post, "TABLE players") == ""


def test_undrop_takes_no_label_of_another_table(pair, post):
    commit(post, "CREATE TABLE a (n int); CREATE TABLE b (n int)")
    commit(
        post, "INSERT INTO a VALUES (1); INSERT INTO b VALUES (2); DROP TABLE a; ALTER TABLE b RENAME TO a"
    )
    assert post("query", {"statement": "UNDROP TABLE a"})["status"] == 409
    commit(post, "ALTER TABLE a RENAME TO c")
    pair.old.query("UNDROP TABLE a")
    assert (outcome(post, "TABLE a"), outcome(post, "TABLE c")) == ("1", "2")


@pytest.mark.extended
@pytest.mark.parametrize("follows", [True, False])
def test_the_delta_sink(pair, post, tmp_path, follows):
    lake = tmp_path / "lake"
    migrate(post, lambda: follows and sink(pair.old, lake))
    pair.old.erase("players", "4", "all", reason="asked for")
    sink(pair.old, lake)
    assert not differences(pair.old, lake)

    def current(table, *columns):
        return rows(lake / pair.old.table(table).id.replace("@", "-") / "current", *columns)

    assert current("players", "id", "level", "mail_2") == [(3, 5, "new@x")]
    assert current("fans", "id", "team") == [(7, None), (8, 2), (9, 3)]
    assert current("scores", "id") == []


@pytest.mark.extended
def test_a_move_and_its_counters(pair, post):
    seqs = migrate(post)
    fill_and_erase(post)
    pair.move()
    check(moved := poster(pair.nodes[1], pair.name), seqs)
    assert outcome(moved, "INSERT INTO clubs (title) VALUES ('new') RETURNING id > 501") == "t"


@pytest.mark.extended
def test_a_restart_and_the_checks_of_a_restore(tmp_path):
    place, policy = tmp_path / "backups", tmp_path / "policy"
    with ServedNode(tmp_path) as node, closing(test_moving.Pair((node, node))) as alone:
        seqs = migrate(post := poster(node, alone.name))
        fill_and_erase(post)
        alone.old.get("seats", "1")  # Its proof seals the last block.
        assert stele("policy", "make", alone.name, "-o", policy, "--endpoints", node.url).code == 0
        assert stele("backup", "create", place, "--endpoints", node.url).code == 0
    assert fsck.check(node.config.data_dir).findings == []
    with ServedNode(tmp_path) as node:
        check(poster(node, alone.name), seqs)
    steled("check-backup", place, "--policy", policy)


@pytest.mark.extended
def test_a_member_that_was_away_gets_them_in_a_snapshot(tmp_path):
    """The member has a write-once and a held table, which it compares with the snapshot."""
    with Members(tmp_path, log_retained_mib=1).running() as members:
        members.create(leader := members.leader())

        def post(path, body):
            return members.ask(leader, "POST", f"/v1/ledgers/{LEDGER}/{path}", json.dumps(body).encode())[1]

        commit(post, MIGRATIONS[0].statements)
        commit(post, "CREATE TABLE kept (id int PRIMARY KEY, team int REFERENCES teams)")
        commit(post, "INSERT INTO kept VALUES (1, 2)")
        with BlockingClient(members.url(leader)) as client:
            client.ledger(LEDGER).declare_table("kept", write_once=True)
            client.ledger(LEDGER).place_hold("players", key="1", reason="case 17")
        away, _ = others(leader)
        members.until_caught_up(away, leader)
        members.kill(away)
        for each in MIGRATIONS[1:]:
            commit(post, each.statements)
        fill_and_erase(post)
        outgrow(members, away, leader)
        members.start(away)
        members.until_caught_up(away, leader)
        assert "installing a snapshot" in members.log(away)
        leader = members.leader()
        commit(post, "DELETE FROM clubs WHERE id = 3; INSERT INTO players VALUES (5, 2)")
        members.until_caught_up(away, leader)
        assert members.export(away) == members.export(leader)
        body = {"statement": "SELECT id FROM players WHERE level = 5 ORDER BY id", "dialect": "postgres"}
        path = f"/v1/ledgers/{LEDGER}/query?consistency=snapshot"
        assert members.ask(away, "POST", path, json.dumps(body).encode())[1]["rows"] == [["3"], ["4"], ["5"]]
        members.stop_everything()
    assert fsck.check(tmp_path / away).findings == []


def test_a_hold_by_a_name_that_two_tables_have_needs_the_id(pair, post):
    for each in MIGRATIONS[:2]:
        commit(post, each.statements)
    meant = pair.old.table("scores").id  # The application knows it as `fans`.

    def hold(table):
        return stele("hold", "create", pair.name, table, "--reason", "case 17")

    refused = hold("fans")
    assert refused.code
    assert meant in refused.err
    assert hold(meant).code == hold("players").code == 0
    assert [each.table_id for each in pair.old.retention("scores").holds] == [meant]
