"""Former keys come only from a history that the policy's quorum has cosigned."""

import asyncio

import pytest

from stele.client import Unavailable
from stele.client.trust import key_changes
from tests.verify.key_ledger import founded
from tests.verify.test_succession import policy


def proved(monkeypatch, keys, *present):
    async def history(*_):
        return keys.replay(), keys.notes

    monkeypatch.setattr(key_changes, "_history", history)
    return asyncio.run(key_changes.proved_former_keys(None, policy(present)))


def test_a_change_that_one_replica_has_cosigned_gives_no_former_keys(monkeypatch):
    keys = founded()
    keys.add("n1b", "n1")
    keys.seal("n0")
    with pytest.raises(Unavailable):
        proved(monkeypatch, keys, "n0", "n1b", "n2")
    keys.seal("n0", "n2")
    assert proved(monkeypatch, keys, "n0", "n1b", "n2")


def test_a_history_that_ends_before_a_retirement_is_refused(monkeypatch):
    keys = founded()
    keys.add("n1b", "n1")
    keys.seal("n0", "n1b", "n2")
    with pytest.raises(Unavailable, match="ends before"):
        proved(monkeypatch, keys, "n0", "n1c", "n2")
