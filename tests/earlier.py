"""The code of an earlier version, which tests run beside this one."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from tests.house.tree import ROOT

COMMITS = {
    3: "8226e38dc6b2d69d34a477e7a9bb71cfade66b63",
    4: "d8af142594f4d7b33ec3d05fbce4b688ee4d8e47",
    5: "992eaff666f9f83077783955e104ee9c523c876b",
    6: "ac53cdfba2cca07b03ba43bcd56c690ff1de8216",
    7: "932c5ad7f9f3f11410450c0f2d5c79a42c2529f9",
    8: "5e1b887b619adf217b5c7df38042055588208b8e",
    9: "209367f117c562f1a8b922d8eec9bc4e2400667d",
    10: "645ccd141c933ff92c719ee1819d1951d8c3b2e8",
}
"""By version of the protocol, the last released commit that spoke no newer one.

Once a version is here, what later code adds to commands needs a newer one (storage/command_versions.py).
"""

_LIST_STRUCTS = """
import importlib, json, msgspec, sys

found = vars(importlib.import_module(sys.argv[1])).items()
structs = [each for each in found if isinstance(each[1], type) and issubclass(each[1], msgspec.Struct)]
print(json.dumps({name: each.__struct_fields__ for name, each in structs}))
"""


def extract_earlier(tree: Path, version: int) -> None:
    """Write an earlier version's code to `tree`; skip the test if the history lacks it."""
    commit = COMMITS[version]
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"the history of this checkout lacks commit {commit}: {archive.stderr.decode().strip()}")
    subprocess.run(["tar", "-x", "-C", tree], input=archive.stdout, check=True)


def structs_of(module: str, tree: Path | None) -> dict[str, list[str]]:
    """By name, the fields of the structs in a module of the code in `tree`, by default of this one."""
    listing = subprocess.run(
        [sys.executable, "-c", _LIST_STRUCTS, module],
        cwd=tree,
        env=environment_of(tree),
        capture_output=True,
        check=True,
    )
    return msgspec.json.decode(listing.stdout, type=dict[str, list[str]])


def environment_of(tree: Path | None) -> dict[str, str] | None:
    """The environment of a Python process, in `tree`, that runs the code of this checkout."""
    return None if tree is None else {**os.environ, "PYTHONPATH": f"{tree}:{tree / 'sdk'}"}
