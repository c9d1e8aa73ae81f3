"""`make test-quick`, and therefore `make test`, has a test of every package."""

from tests.house.tree import ROOT
from tests.suites import suites_of_module

LINES = (ROOT / "tests/quick.txt").read_text().splitlines()
ROWS = [line.split() for line in LINES if line.startswith("tests/")]


def test_every_package_is_listed():
    packages = {path.parent.name for path in ROOT.glob("*/__init__.py")} - {"tests"}
    for folder in (ROOT / "sdk/stele", ROOT / "node", ROOT / "storage", ROOT / "consensus"):
        packages |= {f"{folder.name}.{path.parent.name}" for path in folder.glob("*/__init__.py")}
    listed = {package for _, *covered in ROWS for package in covered}
    assert packages - listed == set(), "add a test of each package to tests/quick.txt"


def test_every_listed_file_has_fast_tests():
    assert [file for file, *_ in ROWS if "fast" not in suites_of_module(ROOT / file)] == []
