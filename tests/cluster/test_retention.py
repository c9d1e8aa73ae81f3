"""Retention and a legal hold on three real nodes, whose clocks advance by days."""

from __future__ import annotations

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.lab.access import TOKEN
from stele.client import BlockingClient, BlockingLedger, Conflict, Gone, NotFound
from stele.format.note import SigningKey, sign_note
from tests.cluster.files import holding, unique_text
from tests.cluster.timed import Timed
from tests.waiting import eventually

LEDGER, TABLE = "payroll", "people"
DAY_S = 86_400
WITHIN_S = 90.0


def is_erased(ledger: BlockingLedger, key: str) -> bool:
    try:
        ledger.get(TABLE, key)
    except Gone:
        return True
    return False


def is_step_recorded(client: BlockingClient) -> bool:
    try:
        client.ledger("$system").get("expiry_pauses", "clock")
    except NotFound:
        return False
    return True


def test_a_hold_outlasts_the_retention_and_then_the_content_leaves_all_files(timed: Timed) -> None:
    held, unheld = unique_text(), unique_text()
    judge = SigningKey("judge", Ed25519PrivateKey.generate())

    def nodes_with(text: str) -> set[str]:
        return set(holding(timed.root, text.encode()))

    with BlockingClient(list(timed.urls.values()), timeout_s=60, token=TOKEN) as client:
        client.create_ledger(LEDGER)
        ledger = client.ledger(LEDGER)
        ledger.create_table(TABLE)
        ledger.set_retention(TABLE, keep_days=2, erase_after_days=3)
        for number in range(2):
            ledger.put(TABLE, "ada", {"address": held, "n": number})
        ledger.put(TABLE, "bob", {"address": unheld})
        with pytest.raises(Conflict, match="kept"):
            ledger.erase(TABLE, "bob", "all", reason="asked for")
        keys = [judge.verifier_key()]
        hold = ledger.place_hold(TABLE, key="ada", reason="case 17", release_keys=keys, release_quorum=1)
        eventually(
            lambda: nodes_with(unheld) == set(timed.urls), "all nodes have the contents", within_s=WITHIN_S
        )

        # The document without a hold shows that the retention has ended, and that the search has passed.
        for clock in timed.clocks.values():
            clock.set(4 * DAY_S)
        eventually(lambda: is_step_recorded(client), "the step pauses expiry", within_s=WITHIN_S)
        assert not is_erased(ledger, "bob")
        client.resume_expiry()
        eventually(lambda: is_erased(ledger, "bob"), "the document without a hold expires", within_s=WITHIN_S)
        eventually(lambda: not nodes_with(unheld), "it has left all files", within_s=WITHIN_S)
        assert nodes_with(held) == set(timed.urls)

        # The hold is in the journal, so the next leader enforces it, too.
        leader = client.cluster(consistency="strong").leader
        assert leader is not None
        timed.stop(leader)
        with pytest.raises(Conflict, match="hold"):
            ledger.erase(TABLE, "ada", "all", reason="asked for")
        with pytest.raises(Conflict):
            ledger.release_hold(TABLE, hold.id)
        assert ledger.get(TABLE, "ada").data == {"address": held, "n": 1}

        ledger.release_hold(TABLE, hold.id, [sign_note(hold.release_text, judge)])
        eventually(lambda: is_erased(ledger, "ada"), "the released document expires", within_s=WITHIN_S)
        timed.start(leader)
        eventually(lambda: not nodes_with(held), "it has left all files", within_s=WITHIN_S)
