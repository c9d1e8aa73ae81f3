"""A standby's mark in memberships, and the bytes that released nodes read."""

from __future__ import annotations

import msgspec
import pytest

from consensus import membership
from consensus.membership import Location, Member, Membership, MembershipInvalid
from consensus.raft.messages import Contacts, decode_frame, encode
from tests.consensus.test_membership import refusal

PLAIN = Membership((Member("n0", "a", "h", 1), Member("n1", "a", "h", 2)))
MARKED = PLAIN.with_learner(Member("s", "far", "h", 3, standby=True))


def test_a_membership_without_a_standby_has_the_released_bytes():
    members = [["n0", "a", "h", 1, "", True, b"", False], ["n1", "a", "h", 2, "", True, b"", False]]
    assert membership.encode(PLAIN) == msgspec.msgpack.encode([members, []])


def test_the_mark_outlasts_new_disks_and_addresses():
    changed = MARKED.with_incarnation("s", b"1" * 16).with_incarnation("s", b"2" * 16)
    changed = changed.with_location("s", Location("elsewhere", 9))
    assert membership.decode(membership.encode(changed)) == changed
    assert decode_frame(encode(Contacts(5, changed))) == Contacts(5, changed)
    assert (changed["s"].standby, changed["s"].voter, changed["s"].returning) == (True, False, False)
    assert refusal(changed.promoted, "s") == "member-is-standby"


def test_only_a_learner_becomes_a_standby():
    assert PLAIN.with_learner(Member("s", "far", "h", 3)).with_standby("s") == MARKED
    assert refusal(PLAIN.with_standby, "n1") == "member-exists"
    assert refusal(PLAIN.without_vote("n1").with_standby, "n1") == "member-exists"


@pytest.mark.parametrize("fields", [{"voter": True}, {"voter": False, "returning": True}])
def test_a_standby_with_a_vote_is_invalid(fields):
    wrong = Membership((*PLAIN.members, Member("s", "far", "h", 3, standby=True, **fields)))
    with pytest.raises(MembershipInvalid):
        membership.decode(membership.encode(wrong))
