"""Old policies stay good: keys that follow are believed on the word of those whom the policy names, only."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from stele.format.key_statement import reset_log_text
from stele.format.note import SigningKey, sign_note
from stele.verify.errors import Incomplete, Mismatch
from stele.verify.note import ED25519, ML_DSA_44, VerifierKey
from stele.verify.policy import TrustPolicy
from stele.verify.succession import Succession, carry_over, successor
from tests.verify.cosigning import cosign
from tests.verify.key_ledger import Keys, cosigner_key, founded, plain, private


def policy(names: Iterable[str] = ("n0", "n1", "n2"), required: int = 2, log: str = "log") -> TrustPolicy:
    key = private(log).public_key().public_bytes_raw()
    return TrustPolicy.k_of_n(VerifierKey("cluster/deeds", ED25519, key), map(cosigner_key, names), required)


def trusted(found: Succession | None) -> tuple[set[VerifierKey], int]:
    assert found is not None
    (group,) = found.policy.groups.values()
    return {each.key for each in found.policy.witnesses.values()}, group.required


def test_founders_replaced_one_by_one_pass_the_trust_on() -> None:
    keys = founded()
    members = ["n0", "n1", "n2"]
    for new in ("n3", "n4", "n5"):
        keys.add(new)
        keys.seal(*members, new)
        keys.retire(members.pop(0))
        members.append(new)
        keys.seal(*members)
    found = keys.follow(policy())
    assert trusted(found) == ({cosigner_key(each) for each in ("n3", "n4", "n5")}, 2)
    assert found is not None
    found.policy.check_quorum([cosigner_key("n3"), cosigner_key("n5")])
    # What was found is where the next look begins.
    assert keys.follow(policy(), found) is None
    keys.add("n6")
    keys.seal("n3", "n4")
    assert trusted(keys.follow(policy(), found)) == ({cosigner_key(f"n{each}") for each in (3, 4, 5, 6)}, 3)


def test_a_replica_that_was_down_while_keys_changed_twice_signs_later() -> None:
    keys = founded()
    for old, new in (("n1", "n1b"), ("n1b", "n1c")):
        keys.add(new, old)
        keys.seal(old, new, "n2")
    founders = {cosigner_key(each) for each in ("n0", "n1", "n2")}
    assert trusted(keys.follow(policy(required=3))) == (founders, 3)
    first, second = keys.notes[1:]
    keys.notes += [
        f"{each.partition(chr(10) * 2)[0]}\n\n{cosign(each, plain('n0'), timestamp_s=2)}"
        for each in (first, second)
    ]
    assert trusted(keys.follow(policy(required=3))) == (
        {cosigner_key(each) for each in ("n0", "n1c", "n2")},
        3,
    )


def test_forged_signatures_do_not_spoil_the_others() -> None:
    keys = founded()
    keys.add("n3")
    keys.seal("n0", "n1", "n2")
    text = keys.notes[-1].partition("\n\n")[0]
    other = keys.notes[0].partition("\n\n")[2]
    keys.notes.insert(0, f"{text}\n\n{other}")
    assert trusted(keys.follow(policy())) == ({cosigner_key(f"n{each}") for each in range(4)}, 3)


def test_a_stolen_log_key_makes_no_members() -> None:
    """The thief writes a journal of his own, with the log's key, keys that he made, and one that he stole."""
    keys = founded()
    for name in ("n0", "n1", "n2"):
        keys.retire(name)
    for name in ("n7", "n8", "n9"):
        keys.add(name)
    keys.seal("n7", "n8", "n9", "n0")
    found = keys.follow(policy())
    assert trusted(found) == ({cosigner_key(each) for each in ("n0", "n1", "n2")}, 2)
    # One step at a time does not help him either: each has to be signed by the quorum before it.
    keys = founded()
    for old, new in (("n1", "n7"), ("n2", "n8")):
        keys.retire(old)
        keys.seal("n0")
        keys.add(new)
        keys.seal("n0", new)
    assert trusted(keys.follow(policy())) == ({cosigner_key(each) for each in ("n0", "n1", "n2")}, 2)


def test_another_journal_than_the_quorum_signed_is_refused() -> None:
    honest, forged = founded(), Keys()
    for name in ("n0", "n1", "n9"):
        forged.add(name)
    forged.journal.seal()
    with pytest.raises(Mismatch, match="root of"):
        carry_over(policy(), forged.standings(), honest.notes)
    found = honest.follow(policy())
    with pytest.raises(Mismatch, match="root of"):
        carry_over(policy(), forged.standings(), [], found)


def test_a_log_key_that_was_replaced_leads_to_the_present_one() -> None:
    keys = founded()
    keys.rotate_log("log2")
    keys.seal("n0", "n1")
    new = private("log2").public_key().public_bytes_raw()
    found = keys.follow(policy())
    assert found is not None
    assert found.policy.logs == (VerifierKey("cluster/deeds", ED25519, new),)
    # For those who trust the log's key alone its word is enough, and one that never spoke leads nowhere.
    alone = keys.follow(policy((), 0))
    assert alone is not None
    assert alone.policy.logs == found.policy.logs
    assert keys.follow(policy((), 0, log="other")) is None


def test_a_reset_log_key_is_followed_by_nobody_who_trusts_the_lost_one() -> None:
    """Not even on the word of all replicas: anyone can sign a reset."""
    keys = founded()
    keys.log = keys.journal.key = SigningKey(keys.log.name, private("log2"))
    keys.state(sign_note(reset_log_text(keys.log.verifier_key()), keys.log))
    keys.add("n3")
    keys.seal("n0", "n1", "n2", "n3")
    found = keys.follow(policy())
    assert found is None or cosigner_key("n3") not in trusted(found)[0]
    assert keys.follow(policy((), 0, log="log2")) is not None


def test_rotated_replica_keys_are_followed_and_thresholds_only_grow() -> None:
    keys = founded()
    keys.add("n0b", "n0")
    keys.add("n1b", "n1")
    keys.seal("n0", "n1", "n0b", "n1b", "n2")
    assert trusted(keys.follow(policy())) == ({cosigner_key(each) for each in ("n0b", "n1b", "n2")}, 2)
    assert trusted(keys.follow(policy(required=3)))[1] == 3
    keys.retire("n2")
    keys.seal("n0b", "n1b")
    # Two replicas cannot be three.
    assert trusted(keys.follow(policy(required=3)))[0] == {
        cosigner_key(each) for each in ("n0b", "n1b", "n2")
    }


def test_outside_witnesses_stay() -> None:
    keys = founded()
    keys.add("n3")
    keys.seal("n0", "n1", "n2", "n3", "w1")
    lines = [f"witness w1 {cosigner_key('w1')} https://w1.example"]
    lines += [f"witness {each} {cosigner_key(each)}" for each in ("n0", "n1", "n2")]
    text = "\n".join(
        [f"log {policy().logs[0]}", *lines, "group r 2 n0 n1 n2", "group all all r w1", "quorum all", ""]
    )
    found = keys.follow(TrustPolicy.parse(text))
    assert found is not None
    assert found.policy.witnesses["w1"].url == "https://w1.example"
    assert found.policy.groups["r"].members == ("n0", "n1", "n2", "n3")
    assert found.policy.cosigners().startswith("2(3(")


def test_a_new_policy_knows_the_keys_that_the_log_had_before_it() -> None:
    keys = founded()
    before = keys.log
    keys.rotate_log("log2")
    keys.seal("n0", "n1")
    found = keys.follow(policy(log="log2"))
    assert found is not None
    assert [each.public_key for each in found.logs] == [
        VerifierKey.parse(each.verifier_key()).public_key for each in (before, keys.log)
    ]


def test_replicas_in_several_groups_keep_their_places_with_new_keys() -> None:
    """One of each operator's, say. After two rotations the first keys sign no more."""
    keys = founded()
    keys.add("n3")
    keys.seal("n0", "n1", "n2", "n3")
    lines = [f"witness {each} {cosigner_key(each)}" for each in ("n0", "n1", "n2", "n3")]
    groups = ["group one any n0 n1", "group other any n2 n3", "group both all one other", "quorum both"]
    given = TrustPolicy.parse("\n".join([f"log {policy().logs[0]}", *lines, *groups, ""]))
    keys.add("n0b", "n0")
    keys.add("n2b", "n2")
    keys.retire("n3")
    keys.seal("n0", "n0b", "n1", "n2", "n2b")
    found = keys.follow(given)
    assert found is not None
    present = {label: each.key for label, each in found.policy.witnesses.items()}
    assert present == {each[:2]: cosigner_key(each) for each in ("n0b", "n1", "n2b", "n3")}
    found.policy.check_quorum([cosigner_key("n0b"), cosigner_key("n2b")])
    assert found.policy.groups == given.groups


def test_a_withheld_statement_does_not_bring_a_retired_key_back() -> None:
    keys = founded()
    keys.add("n3")
    keys.retire("n2")
    keys.seal("n0", "n1", "n3")
    retirement = keys.journal.blocks[-2]["revisions"][0]
    del retirement["salt"], retirement["data"]
    with pytest.raises(Incomplete, match="withheld"):
        keys.standings()


def test_a_replica_that_the_log_alone_replaced_has_not_signed_its_successor() -> None:
    keys = founded()
    keys.add("n0b", "n0")
    keys.add("n0c", "n0b")
    keys.seal("n0c", "n1")
    assert keys.replay().is_own_succession(policy(required=3))
    keys.retire("n1")
    keys.add("n1b")
    keys.seal("n0c", "n1b")
    assert not keys.replay().is_own_succession(policy(required=3))
    assert keys.replay().is_own_succession(policy(required=2))


def test_ml_dsa_keys_are_not_replaced_by_weaker_ones() -> None:
    keys = Keys()
    strong = {
        name: VerifierKey(f"cluster/{name}", ML_DSA_44, name.encode() * 656) for name in ("n0", "n1", "n2")
    }
    for name, key in strong.items():
        keys.add(name, second=key)
    keys.add("n3")
    keys.seal()
    given = TrustPolicy.k_of_n(policy().logs[0], strong.values(), 2)
    (standing,) = keys.standings().values()
    found = successor(given, standing, given)
    assert found is not None
    assert {each.key for each in found.witnesses.values()} == set(strong.values())
