"""The checker of a takeover accepts a lost end of the journal, and nothing else."""

import json

import pytest

from chaos.checkers import takeover
from chaos.history import Operation, Write
from chaos.workloads.client import TABLE
from chaos.workloads.mix import accounts_of

BEFORE, LOST_AT, AFTER = (f"2026-01-01T00:00:0{second}.000000Z" for second in range(3))


def export(path, before, after=""):
    """A journal with one block for each key."""
    lines = [{}]
    for seq, key in enumerate([*before, *after]):
        header = {"seq": seq, "at": BEFORE if seq < len(before) else AFTER, "kind": "transaction"}
        revision = {"leaf": {"table": TABLE, "key": key, "version": 0}, "data": {"balance": 1}}
        lines.append({"header": header, "revisions": [revision]})
    path.write_text("".join(json.dumps(each) + "\n" for each in lines))
    return path


def put(key, seq):
    outcome = "unknown" if seq is None else "ok"
    writes = (Write(TABLE, key, {"balance": 1}),)
    return Operation(
        client=0,
        kind="put",
        ledger="l",
        writes=writes,
        invoked_ns=0,
        completed_ns=1,
        outcome=outcome,
        seq=seq,
    )


def check(folder, before, after, voters="abc"):
    """The voters acknowledged their blocks but not u. The new cluster acknowledged x."""
    old = [*(put(key, seq) for seq, key in enumerate(voters)), put("u", None)]
    new = [put("x", len(before))]
    return takeover.check(
        takeover.Side(export(folder / "old", voters), old),
        takeover.Side(export(folder / "new", before, after), new),
        LOST_AT,
    )


@pytest.mark.parametrize(("before", "kept", "lost"), [("a", 1, "bc"), ("abc", 3, ""), ("abcu", 3, "")])
def test_only_the_end_may_be_lost(tmp_path, before, kept, lost):
    found = check(tmp_path, before, "x")
    assert found.anomalies == []
    assert (found.kept_blocks, "".join(each.writes[0].key for each in found.lost)) == (kept, lost)


@pytest.mark.parametrize(
    ("before", "after", "promise"),
    [
        ("ac", "x", "a standby has a prefix of the journal"),
        ("ba", "x", "a standby has a prefix of the journal"),
        ("abu", "x", "a standby has a prefix of the journal"),
        ("abcz", "x", "every revision was asked for"),
        ("ab", "xb", "a write happens once"),
        ("ab", "", "an acknowledged write is never lost"),
    ],
)
def test_other_differences_are_found(tmp_path, before, after, promise):
    assert promise in {each.promise for each in check(tmp_path, before, after).anomalies}


def test_a_wrong_sum_is_found(tmp_path):
    accounts = accounts_of(0)
    found = check(tmp_path, accounts, "x", voters=accounts)
    assert {each.promise for each in found.anomalies} == {"money is neither made nor lost"}
