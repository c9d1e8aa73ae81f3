"""`.ci/check-tag` accepts only the version that every package states."""

import shutil
import subprocess
from pathlib import Path

import pytest

from stele import __version__
from tests.house.tree import ROOT

SCRIPT = ".ci/check-tag"
PLACES = (
    ("pyproject.toml", 'version = "'),
    ("pyproject.toml", '"stele-ledger=='),
    ("node/__init__.py", '__version__ = "'),
    ("sdk/pyproject.toml", 'version = "'),
    ("sdk/stele/__init__.py", '__version__ = "'),
    ("sdk/typescript/package.json", '"version": "'),
    ("deploy/helm/stele/Chart.yaml", "version: "),
    ("deploy/helm/stele/Chart.yaml", "appVersion: "),
)
"""Each file that states the version, and the text before the version."""


def check_tag(root: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run([root / SCRIPT, f"v{__version__}"], capture_output=True, text=True, check=False)


def test_every_package_states_the_version() -> None:
    done = check_tag(ROOT)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize(("file", "prefix"), PLACES)
def test_another_version_in_one_place_is_refused(tmp_path: Path, file: str, prefix: str) -> None:
    for name in (SCRIPT, *dict(PLACES)):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    text = (tmp_path / file).read_text(encoding="utf-8")
    (tmp_path / file).write_text(text.replace(prefix + __version__, f"{prefix}0.0.1"), encoding="utf-8")
    done = check_tag(tmp_path)
    assert done.returncode == 1
    assert f"the version in {file} needs the tag v0.0.1" in done.stderr
