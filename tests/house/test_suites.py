"""Each test is in one suite, and that suite collects its module."""

import re
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests import suites
from tests.house.tree import ROOT
from tests.suites import SUITES, suites_in

# Written so that the marks of the examples do not count for this module.
MARK = "pytest.mark"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("def test_a(): ...\n", {"fast"}),
        ("@M.system\ndef test_a(): ...\n", {"fast", "system"}),
        ("pytestmark = M.system\n@M.extended\ndef test_a(): ...\n", {"system", "extended"}),
        ("pytestmark = [\n    M.skipif(True),\n    M.system,\n]\n", {"system"}),
        ("pytestmark = M.slow\n@M.faults\n@M.extended\n", {"slow", "faults", "extended-faults"}),
        ("pytestmark = M.system\nA = [pytest.param(1, marks=M.slow)]\n", {"system", "slow"}),
    ],
)
def test_the_suites_of_a_module_are_read_from_its_text(text, expected):
    assert suites_in(text.replace("M.", f"{MARK}.")) == expected


def test_make_runs_every_suite():
    assert {*re.findall(r"--suite ([\w-]+)", (ROOT / "Makefile").read_text())} == {*SUITES}


def selected(suite, path, *marks_of_tests):
    """The marks of the tests that a suite keeps, among the tests of the module at `path`."""
    items = [
        Mock(
            path=path,
            marks=marks,
            iter_markers=Mock(return_value=[SimpleNamespace(name=each) for each in marks]),
        )
        for marks in marks_of_tests
    ]
    suites.pytest_collection_modifyitems(SimpleNamespace(getoption=lambda _: suite, hook=Mock()), items)
    return [each.marks for each in items]


def test_each_test_runs_in_one_suite(tmp_path):
    marks = [(), ("system",), ("slow", "faults"), ("system", "extended"), ("faults", "extended"), ("slow",)]
    path = tmp_path / "test_module.py"
    path.write_text("\n".join("".join(f"@{MARK}.{name}\n" for name in each) for each in marks))
    assert [selected(suite, path, *marks) for suite in SUITES] == [[each] for each in marks]


def test_a_mark_that_the_text_does_not_show_stops_the_run(tmp_path):
    (tmp_path / "test_module.py").write_text("from marks import system")
    with pytest.raises(pytest.UsageError):
        selected("fast", tmp_path / "test_module.py", ("system",))
