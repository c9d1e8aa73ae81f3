"""An erasure list is refused if any one of its claims is not proved."""

import pytest

from stele.format.merkle import leaf_hash
from stele.format.note import SigningKey, sign_note
from stele.verify import erasure_list
from stele.verify.erasure_list import RuleUnproved, verify_erasure_list
from stele.verify.errors import Incomplete, Malformed, Mismatch
from tests.typescript.vectors.builders import (
    CARS,
    REMOVED,
    block_claim,
    changed,
    claim,
    rewrite_last,
    sealed,
    written,
)
from tests.verify.claims import ALL, encoded
from tests.verify.journal import KEY, LEDGER, Write
from tests.verify.prover import Prover

KEPT = {"table": CARS, "key": "other", "versions": [[0, 0]], "by": "retention"}


def erasing(key=KEY, holds=(), **header):
    """A journal in which block 3 writes a document, block 4 is a seal, and block 5 erases the document."""
    journal = written({}, **({"holds": holds} if holds else {"retention": {"keep_days": 7}}))
    journal.key = key
    journal.seal()
    journal.erase(CARS, "k", 0)
    return sealed(rewrite_last(journal, header=header))


def listed(prover):
    journal = prover.journal
    return {
        "erasure_list": 1,
        "ledger": KEY.name,
        "ledger_id": LEDGER.hex(),
        "checkpoint": prover.note,
        "erasures": [changed(journal.blocks[5], "revisions", REMOVED) | {"path": prover.block(5)["path"]}],
        "written": [{"seq": 3, "hash": leaf_hash(journal.headers[3]).hex(), "path": prover.block(3)["path"]}],
        "kept": [KEPT],
        "rules": [claim(prover, "absence", "other")],
    }


def test_a_true_list_is_accepted_up_to_its_size_limit(monkeypatch):
    text = encoded(listed(erasing()))
    monkeypatch.setattr(erasure_list, "LIST_SIZE_BYTES_MAX", len(text))
    report = verify_erasure_list(text, ALL)
    assert [(each.key, each.seq) for each in report.erased] == [("k", 5)]
    assert "7 days" in report.rules[0]
    with pytest.raises(Malformed, match="bytes of an erasure list"):
        verify_erasure_list(text + b" ", ALL)


def test_forged_lists_are_refused():
    prover, sibling = erasing(), erasing(SigningKey("cluster/other", KEY.private_key))
    true, stale = listed(prover), claim(Prover(prover.journal, 5), "absence", "other")
    foreign = sibling.note + sign_note(sibling.note.partition("\n\n")[0] + "\n", KEY).partition("\n\n")[2]
    for lie, error, words in (
        (true | {"checkpoint": foreign}, Mismatch, "origin of the checkpoint"),
        (true | {"erasures": true["erasures"] * 2}, Malformed, "twice"),
        (true | {"written": []}, Incomplete, "lacks the blocks"),
        (listed(erasing(kind="tx")), Mismatch, "kind of block 5"),
        (changed(true, ("erasures", 0, "info", "erasure", "key"), "other"), Mismatch, "block 5: info"),
        (true | {"rules": listed(sibling)["rules"]}, Mismatch, "ledger of a rule"),
        (true | {"rules": [stale]}, Mismatch, "older than the list"),
        (true | {"kept": [KEPT | {"hold": 2}]}, Malformed, "`hold`"),
        (true | {"kept": [KEPT | {"by": "hold", "hold": 2}]}, RuleUnproved, "the hold"),
        (true | {"kept": [KEPT | {"by": "approval"}]}, RuleUnproved, "the approval"),
        (true | {"rules": []}, RuleUnproved, "the retention"),
    ):
        with pytest.raises(error, match=words):
            verify_erasure_list(encoded(lie), ALL)
    with pytest.raises(Malformed, match="repeated"):
        verify_erasure_list(b'{"kept":[],' + encoded(true)[1:], ALL)


def test_a_block_of_the_catalogue_proves_a_retention_and_a_block_of_documents_does_not():
    journal = erasing().journal
    imitation = journal.append([Write(CARS, "cars", journal.blocks[2]["revisions"][0]["data"])])
    prover = sealed(journal)
    true, *lies = [
        encoded(listed(prover) | {"rules": [block_claim(prover, seq)]}) for seq in (2, 1, imitation)
    ]
    assert "7 days" in verify_erasure_list(true, ALL).rules[0]
    for text in lies:
        with pytest.raises(RuleUnproved):
            verify_erasure_list(text, ALL)


def test_a_hold_is_proved_only_for_its_table_and_key():
    true = listed(erasing(holds=[{"id": 2, "by": "me", "reason": "audit", "key": "other"}]))
    held = KEPT | {"by": "hold", "hold": 2}
    assert verify_erasure_list(encoded(true | {"kept": [held]}), ALL).holds == ((CARS, 2),)
    for lie in ({"hold": 1}, {"hold": 3}, {"key": "k"}, {"table": "cars@0"}, {"table": "cars@9"}):
        with pytest.raises(RuleUnproved):
            verify_erasure_list(encoded(true | {"kept": [held | lie]}), ALL)
