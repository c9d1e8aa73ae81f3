"""`make test-repeat` finds the tests of a change, and repeats them until one fails."""

from pathlib import Path

import pytest

from tests.repeat import git, main, touched_tests

MODULE = """import os

LIMIT = 1


def test_a():
    assert LIMIT
    assert os


@mark(1)
def test_b():
    assert LIMIT + 1
"""


def commit():
    git("add", ".")
    git("-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "-q", "--no-gpg-sign", "-m", "a")


@pytest.fixture(autouse=True)
def repository(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    git("init", "-q", "-b", "main")
    Path("test_old.py").write_text(MODULE)
    commit()
    git("checkout", "-q", "-b", "change")


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("LIMIT + 1", "LIMIT + 2", ["test_old.py::test_b"]),
        ("mark(1)", "mark(2)", ["test_old.py::test_b"]),
        ("    assert os\n", "", ["test_old.py::test_a"]),
        ("LIMIT = 1", "LIMIT = 2", ["test_old.py"]),
        ("import os", "import os, re", []),
    ],
)
def test_changed_tests_are_found_before_and_after_a_commit(old, new, expected):
    Path("test_old.py").write_text(MODULE.replace(old, new))
    assert touched_tests("main") == expected
    commit()
    assert touched_tests("main") == expected


def test_a_change_without_tests_is_no_success():
    Path("test_old.py").unlink()
    assert main([])


@pytest.mark.system
@pytest.mark.parametrize(
    ("passing", "runs", "status"), [(1, 2, 1), pytest.param(9, 3, 0, marks=pytest.mark.extended)]
)
def test_a_new_test_is_repeated_until_it_fails(monkeypatch, passing, runs, status):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    Path("test_new.py").write_text(
        f"def test_c():\n  with open('runs', 'a') as f:\n    f.write('.')\n    assert f.tell() <= {passing}\n"
    )
    assert main(["--rounds", "3"]) == status
    assert Path("runs").read_text() == "." * runs
