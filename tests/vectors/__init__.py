"""Known answers of other projects. Their files are outside the repository (CONTRIBUTING.md)."""

import json
import os
from pathlib import Path

import pytest

from tests.house.tree import ROOT

FOLDER = Path(os.environ.get("TEST_VECTORS") or ROOT.parent / "shared")


def load(name):
    """The content of a file. Without it, the calling test or module is skipped; in CI it fails."""
    path = FOLDER / f"{name}.json"
    if not path.exists():
        reason = f"other projects' test vectors are missing: set TEST_VECTORS to the folder with {name}.json"
        if os.environ.get("CI"):
            pytest.fail(reason, pytrace=False)
        pytest.skip(reason, allow_module_level=True)
    return json.loads(path.read_text(encoding="utf-8"))


def cases(name, member):
    """Parameters from a file, for a module whose other tests run without that file."""
    try:
        return load(name)[member]
    except pytest.skip.Exception as missing:
        return [pytest.param({}, marks=pytest.mark.skip(reason=missing.msg), id="missing")]
