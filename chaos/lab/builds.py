"""Builds another version of the product for upgrades: a commit, a checkout, or a copy of the running code."""

from __future__ import annotations

import compileall
import importlib.util
import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from node import __version__

_PACKAGES = ("consensus", "node", "storage", "stele")
_SUFFIX = "+upgrade"


def copied(folder: Path) -> Sequence[Path]:
    """Copies the packages that run here into `folder`."""
    for name in _PACKAGES:
        found = importlib.util.find_spec(name)
        if found is None or found.origin is None:
            raise RuntimeError(f"the package {name} cannot be found")
        # Bytecode stays valid, because the copies keep their times. Another process may be writing some.
        unfinished = shutil.ignore_patterns("*.pyc.*")
        shutil.copytree(Path(found.origin).parent, folder / name, ignore=unfinished)
    return _compiled(folder)


def another(folder: Path) -> Sequence[Path]:
    """Like `copied`, but with another version number."""
    copied(folder)
    place = folder / "node" / "__init__.py"
    before = place.read_text(encoding="utf-8")
    after = before.replace(f'"{__version__}"', f'"{__version__}{_SUFFIX}"')
    if after == before:
        raise RuntimeError(f"{place} does not contain the version")
    place.write_text(after, encoding="utf-8")
    return _compiled(folder)


def _compiled(folder: Path) -> Sequence[Path]:
    """Compiles the packages to bytecode; without it, each node would start a second later."""
    compileall.compile_dir(folder, quiet=2)
    return [folder]


def compile_packages(search_path: str) -> None:
    """Compiles the product's packages on a PYTHONPATH to bytecode, as an installation does."""
    for folder in search_path.split(os.pathsep):
        for name in _PACKAGES:
            if (package := Path(folder, name)).is_dir():
                _compiled(package)


def checkout(folder: Path) -> Sequence[Path]:
    """The packages of a clone of the repository. Raises FileNotFoundError when `folder` is not one."""
    if not (folder / "node" / "__init__.py").exists() or not (folder / "sdk" / "stele").exists():
        raise FileNotFoundError(f"{folder} is not a checkout of Stele: node/ and sdk/stele/ are missing")
    return [folder.resolve(), folder.resolve() / "sdk"]


def of_commit(commit: str, folder: Path) -> Sequence[Path]:
    """Extracts a commit of this repository into `folder`. Raises FileNotFoundError if it is unknown."""
    command = ["git", "-C", str(Path(__file__).parents[2]), "archive", "--end-of-options", commit]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        raise FileNotFoundError(f"cannot read commit {commit}: {archive.stderr.decode().strip()}")
    folder.mkdir()
    subprocess.run(["tar", "-xC", folder], input=archive.stdout, check=True)
    return checkout(folder)


def python_path(places: Sequence[Path]) -> str:
    return os.pathsep.join(map(str, places))
