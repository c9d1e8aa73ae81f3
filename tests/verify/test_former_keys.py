"""Which former keys a policy keeps, and when they count."""

import json
from dataclasses import replace

import pytest

from stele.client import TrustPolicy as ClientPolicy
from stele.client.trust.key_periods import former_keys
from stele.format.key_statement import reset_log_text
from stele.format.note import SigningKey, sign_note
from stele.verify import ProofVerifier, TrustPolicy, verify_answer, verify_receipt
from stele.verify.checkpoint import parse_checkpoint
from stele.verify.errors import InvalidPolicy, Malformed, OtherKeys
from stele.verify.former_keys import ReplacedKeys
from tests.verify import former_keys as made
from tests.verify.journal import Write
from tests.verify.key_ledger import cosigner_key, founded, private
from tests.verify.test_succession import policy as policy_of

CASES = {name: rest for name, *rest in (*made.cases(), *made.answers())}


@pytest.mark.parametrize("name", CASES)
def test_receipts(name):
    text, members, is_valid = CASES[name]
    policy, receipt = TrustPolicy.parse(text), json.dumps(members).encode()
    assert TrustPolicy.parse(str(policy)) == policy
    verify = verify_answer if members["kind"] == "cosigned" else verify_receipt
    if is_valid:
        assert (verify(receipt, policy).keys_replaced_at is None) == ("not needed" in name)
    else:
        with pytest.raises(OtherKeys) as raised:
            verify(receipt, policy)
        assert isinstance(raised.value, ReplacedKeys) == ("late" in name)


def test_former_keys_do_not_count_for_an_answer_without_a_time():
    text, members = made.undated_answer()
    with pytest.raises(Malformed, match="is not a time"):
        verify_answer(json.dumps(members).encode(), TrustPolicy.parse(text))


@pytest.mark.parametrize("line", made.MALFORMED)
def test_a_malformed_line_is_refused(line):
    with pytest.raises(InvalidPolicy):
        TrustPolicy.parse(made.policy(line))


def test_former_keys_count_for_nothing_but_saved_receipts():
    text, members, _ = CASES["former keys"]
    policy, note = TrustPolicy.parse(text), members["proof"]["checkpoint"]
    with pytest.raises(OtherKeys):
        parse_checkpoint(note, policy)
    with pytest.raises(OtherKeys):
        ProofVerifier(policy, members["ledger_id"]).current(members["proof"], "cars", "k")
    live = ClientPolicy.parse(text).policy_of(str(policy.logs[0]))
    with pytest.raises(OtherKeys):
        verify_receipt(json.dumps(members).encode(), live)


def kept(keys, *present, log="log"):
    names = {cosigner_key(f"n{n}{age}"): f"n{n}{age}" for n in range(5) for age in ("", "b", "c")}
    found = former_keys(policy_of(present, log=log), keys.replay())
    return [" ".join(names[key] for key in each.replicas) for each in found]


def test_each_period_ends_with_its_first_replaced_key():
    keys = founded()
    assert kept(keys, "n0", "n1", "n2") == []
    for hour, name in enumerate(("n0", "n1"), start=1):
        keys.journal.start_us = made.START_US + hour * 3_600_000_000
        keys.add(f"{name}b", name)
    assert kept(keys, "n0b", "n1b", "n2") == ["n0b n1 n2", "n0 n1 n2"]
    found = former_keys(policy_of(("n0b", "n1b", "n2")), keys.replay())
    assert [each.replaced_at for each in found] == ["2026-11-18T13:06:40Z", "2026-11-18T12:06:40Z"]


def test_a_stolen_key_takes_its_predecessors_with_it():
    keys = founded()
    keys.add("n0b", "n0")
    keys.add("n1b", "n1")
    assert "n0 n1 n2" in kept(keys, "n0b", "n1b", "n2")
    keys.retire("n1b")
    keys.add("n1c")
    assert kept(keys, "n0b", "n1c", "n2") == ["n0 n2"]


@pytest.mark.parametrize("cause", ["removed", "unknown", "recovery"])
def test_a_member_is_kept_only_after_a_routine_removal(cause):
    keys = founded()
    keys.add("n3")
    if cause == "recovery":
        keys.journal.append([Write(keys.journal.create_table("recoveries"), "1", {"lost": ["n0"]})])
    keys.retire("n0", routine=cause != "unknown")
    assert kept(keys, "n1", "n2", "n3") == (["n0 n1 n2 n3", "n0 n1 n2"] if cause == "removed" else [])


def test_a_minority_does_not_become_a_quorum_when_keys_are_stolen():
    keys = founded()
    for name in ("n3", "n4"):
        keys.add(name)
    keys.add("n0b", "n0")
    keys.add("n0c", "n0b")
    for name in ("n3", "n4"):
        keys.retire(name)
    assert "n0b n1 n2" not in kept(keys, "n0c", "n1", "n2")


@pytest.mark.parametrize("cause", ["routine", "unknown", "reset"])
def test_a_log_key_that_may_be_stolen_ends_all_earlier_periods(cause):
    keys = founded()
    keys.rotate_log("log2", routine=True)
    if cause == "reset":
        following = SigningKey(keys.log.name, private("log3"))
        keys.state(sign_note(reset_log_text(following.verifier_key()), following))
    else:
        keys.rotate_log("log3", routine=cause == "routine")
    assert kept(keys, "n0", "n1", "n2", log="log3") == (["n0 n1 n2"] * 2 if cause == "routine" else [])


def test_a_policy_of_ml_dsa_keys_accepts_no_weaker_former_keys():
    policy = TrustPolicy.parse(CASES["former keys"][0])
    stronger = {
        name: replace(each, key=replace(each.key, algorithm=6, public_key=name.encode() * 656))
        for name, each in policy.witnesses.items()
    }
    assert policy.with_keys(policy.former[0]) is not None
    assert replace(policy, witnesses=stronger).with_keys(policy.former[0]) is None
