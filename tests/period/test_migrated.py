"""A new period has the names, initial values and foreign keys that migrations gave the last one."""

from unittest.mock import patch

import pytest
from msgspec.structs import replace

from chaos.lifecycle.migration_story import commit, outcome
from stele.client import Conflict
from tests.journal.migrated import migrate, poster
from tests.journal.test_moving import Killed

pytestmark = pytest.mark.system


def definitions(ledger):
    return {
        each.name: (each.declaration, each.sql and replace(each.sql, dropped=()), len(each.indexes))
        for each in ledger.tables()
        if each.state == "active"
    }


def test_the_application_goes_on_in_the_next_period(log):
    old = log.client.ledger(log.rotate())
    migrate(post := poster(log.node, old.name))
    old.create_table("loose")
    old.put("loose", "a", {})
    commit(post, "ALTER TABLE loose RENAME TO free")
    old.declare_table("scores", write_once=True)
    new = log.client.ledger(log.rotate(1))
    assert definitions(new) == definitions(old)
    post = poster(log.node, new.name)
    commit(post, "INSERT INTO clubs (title) VALUES ('red'); INSERT INTO scores VALUES (1, 1)")
    new.put("players", "1", {"id": 1, "team": 1})
    assert outcome(post, "SELECT level, mail FROM players WHERE level = 5") == "5 None"
    assert outcome(post, "UPDATE players SET level = NULL") == "23502"
    commit(post, "DELETE FROM clubs")
    assert (outcome(post, "TABLE players"), outcome(post, "TABLE scores")) == ("", "1 None")


def test_a_prepared_table_with_other_labels_keeps_the_period_open(log):
    post = poster(log.node, log.rotate())
    commit(post, "CREATE TABLE t (a int); INSERT INTO t VALUES (1)")
    with patch("stele.period.copying.wait_for_indexes", side_effect=Killed), pytest.raises(Killed):
        log.rotate(1)
    commit(post, "ALTER TABLE t RENAME a TO b")
    with pytest.raises(Conflict, match="drop it"):
        log.rotate()
    log.client.ledger(max(log.ledgers())).drop_table("t")
    assert outcome(poster(log.node, log.rotate()), "SELECT count(b) FROM t") == "0"
