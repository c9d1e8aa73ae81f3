"""The releases: what they wrote (data/, made by record.py), and their code."""

import io
import os
import subprocess
import sys
import tarfile
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.house.tree import ROOT
from tests.required import lacking

RELEASES = ("573f9a10", "25dc6615", "4deb6e8f", "23afcceb", "c7659dbe")
FIRST, V0_2, V0_3, V0_4 = RELEASES[0], RELEASES[2], RELEASES[3], RELEASES[4]
PREVIOUS = RELEASES[-1]
ROLLING = RELEASES[1:]
"""The releases whose nodes can share a cluster with today's."""
DATA = Path(__file__).with_name("data")

_trees = TemporaryDirectory(prefix="stele-releases-")


def unpack(name, folder):
    """Extract a recorded archive. This needs no git history."""
    with tarfile.open(DATA / f"{name}.tar.xz") as archive:
        _extract(archive, folder)
    return folder


@cache
def tree_of(commit):
    """A folder with the code of a commit. Without the history, the test is skipped or fails."""
    found = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True, check=False)
    if found.returncode:
        lacking(f"this clone lacks commit {commit}: run git fetch --unshallow")
    tree = Path(_trees.name, commit)
    with tarfile.open(fileobj=io.BytesIO(found.stdout)) as archive:
        _extract(archive, tree)
    return tree


def _extract(archive, folder):
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    archive.extractall(folder)  # noqa: S202


def environment_of(tree):
    """The environment of a Python process that runs the code in `tree`; None is this checkout."""
    return None if tree is None else {**os.environ, "PYTHONPATH": f"{tree}:{tree / 'sdk'}"}


def python(tree, *arguments, text=""):
    """Run Python with the code in `tree`, and return its output."""
    command = [sys.executable, "-P", *map(str, arguments)]
    done = subprocess.run(
        command, input=text, env=environment_of(tree), capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout
