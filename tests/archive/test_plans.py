"""A restore weighs its bases, and says beforehand what it will do."""

import re
from unittest.mock import patch

import pytest

from node.restore import checked_restore, plan
from stele.format.times import format_time
from tests.archive.test_rehearsals import KEYS, made, restore  # noqa: F401
from tests.house.tree import ROOT

pytestmark = pytest.mark.system


def planned(node):
    base, entries = re.search(r"base: (\S+) .*\nto replay: (\d+) .*\nestimate: \d+ s\n", node.text).groups()
    assert f"replayed {entries} log record" in node.text
    return base


def test_a_long_replay_loses_against_a_newer_base_with_all_checks(made):  # noqa: F811
    near = restore(made, made.place)
    assert (planned(near), near.is_checked) == (made.first.id, False)
    with patch.object(plan, "_REPLAY_MIB_S", 1e-6):
        far = restore(made, made.place)
    assert (planned(far), far.is_checked, far.documents()) == (made.second.id, True, KEYS)


def test_the_plan_and_a_useless_option_are_reported_before_the_download(made):  # noqa: F811
    with patch.object(checked_restore, "restore", side_effect=KeyboardInterrupt):
        node = restore(made, made.place, "--add-peers")
        early = restore(made, made.place, "--until", format_time(made.before_rehearsed), "--yes")
    node.refused(130, made.first.id, "MiB, rehearsed", "estimate: ", "--add-peers")
    early.refused(130, made.first.id, "not rehearsed")


@pytest.mark.parametrize("is_rehearsed", [False, True])
def test_the_runbook_has_the_formula(is_rehearsed):
    page = (ROOT / "docs/runbooks/recovery.md").read_text()
    always, check = re.findall("`([^`]*base[^`]*segments[^`]*)`", page)
    expected_s = eval(always if is_rehearsed else f"{always} + {check}", {"base": 900, "segments": 70})  # noqa: S307
    with patch.object(plan, "Source") as source:
        source.backup.size_bytes = 900 << 20
        assert plan.Plan(source, is_rehearsed, 1, 70 << 20).time_s == pytest.approx(expected_s)
