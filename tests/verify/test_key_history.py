"""Statements about keys that have no effect, and the limits of the ledger of keys."""

import json

import pytest

from stele.verify.errors import Incomplete, InvalidKeyStatement
from stele.verify.key_history import KeyHistory
from tests.verify.journal import Write
from tests.verify.key_ledger import founded, invalid_statements

INVALID = invalid_statements()


@pytest.mark.parametrize("fault", INVALID)
def test_an_invalid_statement_is_refused(fault):
    keys, history = founded(), KeyHistory()
    for each in keys.replay().statements:
        history.apply(each.note)
    with pytest.raises(InvalidKeyStatement, match=fault):
        history.replay(keys.journal.size, keys.table, "put", json.dumps(INVALID[fault]).encode())


@pytest.mark.parametrize(("what", "count"), [("blocks", 9), ("checkpoints", 20)])
def test_the_ledger_of_keys_is_read_up_to_a_limit(what, count, monkeypatch):
    keys = founded()
    table, copies = keys.journal.create_table("checkpoints"), count if what == "checkpoints" else 1
    keys.journal.append([Write(table, str(each), {"checkpoint": keys.notes[0]}) for each in range(copies)])
    monkeypatch.setattr("stele.verify.succession.KEY_BLOCKS_MAX", count)
    keys.replay()
    monkeypatch.setattr("stele.verify.succession.KEY_BLOCKS_MAX", count - 1)
    with pytest.raises(Incomplete, match=what):
        keys.replay()
