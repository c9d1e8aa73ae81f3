"""Rotations that stop, and are repeated as they say."""

from datetime import timedelta
from unittest.mock import patch

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from stele.client import BlockingLedger, Conflict, Unavailable
from stele.format.note import SigningKey
from stele.format.signed_write import ApprovalRule
from stele.period.listing import Overtaken, SeriesList
from tests.advice.following import advised, losing_responses, succeeds, written
from tests.period.conftest import log, serve_dated, stele

__all__ = ["log", "stele"]

dated = pytest.fixture(serve_dated, scope="module")


def make_equal(log, error):
    (table,), (name,) = advised(r"table ('\w+')", error), advised(r"table '\w+' of (\S+)", error)
    ledger = log.client.ledger(name)
    if "drop it in" in str(error):
        ledger.drop_table(table)
    else:
        advised("(ALTER TABLE)", error)
        ledger.query(f"ALTER TABLE {table} ADD COLUMN note STRING", verify=False)


@pytest.mark.parametrize("write_once", [False, True])
def test_a_table_has_changed_since_an_interrupted_rotation(log, write_once):
    first = log.client.ledger(log.rotate())
    first.create_table("t", ["n INT"], write_once=write_once)
    with patch("stele.period.rotation.copy_grants", side_effect=Unavailable("")), pytest.raises(Unavailable):
        log.rotate(1)
    first.query("ALTER TABLE t ADD COLUMN note STRING", verify=False)
    with pytest.raises(Conflict) as refused:
        log.rotate()
    make_equal(log, refused.value)
    second = log.client.ledger(log.rotate())
    assert second.name != first.name
    assert second.table("t").declaration == first.table("t").declaration
    second.put("t", "a", {"n": 1})


def test_an_adopted_ledger_keeps_its_documents(log):
    log.client.ledger(log.rotate()).create_table("t", ["n INT", "note STRING"])
    name = f"{log.name}-{log.calendar.now() + timedelta(days=1):%Y-%m-%d}"
    early = log.client.ledger(log.client.create_ledger(name).name)
    early.create_table("t", ["n INT"])
    early.put("t", "a", {"n": 1})
    with pytest.raises(Conflict, match="give --adopt"):
        log.rotate(1)
    with pytest.raises(Conflict) as refused:
        log.rotate(adopts=True)
    make_equal(log, refused.value)
    assert log.rotate(adopts=True) == name
    assert early.get("t", "a").data == {"n": 1}


def test_approval_rules_are_made_equal(log):
    first = log.client.ledger(log.rotate())
    name = f"{log.name}-{log.calendar.now() + timedelta(days=1):%Y-%m-%d}"
    early = log.client.ledger(log.client.create_ledger(name).name)
    early.create_table("events", write_once=True)
    rules = [ApprovalRule("erase", 1, (SigningKey("ada", Ed25519PrivateKey.generate()).verifier_key(),))]
    early.set_approval_rules("events", rules)
    with pytest.raises(Conflict, match="make them equal, and repeat"):
        log.rotate(1)
    first.set_approval_rules("events", rules)
    assert log.rotate() == name
    assert list(early.approval_rules("events").rules) == rules


def test_a_hold_of_a_series_is_completed(stele, log):
    periods = [log.client.ledger(log.rotate(days)) for days in (0, 1)]
    command = "hold", "create", log.name, "events", "--series", "--reason", "a case"
    with losing_responses(1):
        advised("(repeat the command)", stele(*command).err)
    succeeds(stele(*command))
    assert [len(each.retention("events").holds) for each in periods] == [1, 1]


@pytest.mark.parametrize("cause", ["not closed and sealed", "other runs"])
def test_a_rotation_that_has_not_settled_is_repeated(log, cause):
    first = log.client.ledger(log.rotate())
    stale = first.checkpoint()
    first.put("events", "a", {"n": 1})
    faults = {
        "not closed and sealed": patch.object(BlockingLedger, "checkpoint", return_value=stale),
        "other runs": patch.object(SeriesList, "confirm", side_effect=Overtaken),
    }
    with faults[cause], pytest.raises(Unavailable, match=f"{cause}.*repeat the command"):
        log.rotate(1)
    second = log.rotate()
    assert log.ledgers() == [first.name, second]
    with pytest.raises(Conflict):
        first.put("events", "b", {})
    assert written(first, "events") == [{"n": 1}]
