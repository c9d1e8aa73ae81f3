"""The releases: what they wrote (data/, made by record.py), and their code."""

import io
import subprocess
import sys
import tarfile
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.forks import STELE, STELED, environment_of, template_of
from tests.house.tree import ROOT
from tests.required import lacking

RELEASES = (
    *("573f9a10", "25dc6615", "4deb6e8f", "23afcceb", "c7659dbe"),
    *("c12fb0a5", "39322a48", "c50c2554", "2e750eca"),
)
FIRST, _, V0_2, V0_3, V0_4, V0_5, V0_6, V0_7, V0_8 = RELEASES
PREVIOUS = RELEASES[-1]
DATA = Path(__file__).with_name("data")
SURFACE = DATA / f"{PREVIOUS}.surface"
"""The names that the last release's manual shows. Those of earlier releases are not promised."""

TREES = ROOT / "var" / "releases"
"""All processes and runs share the trees, so that each module is compiled once."""


def unpack(name, folder):
    """Extract a recorded archive. This needs no git history."""
    with tarfile.open(DATA / f"{name}.tar.xz") as archive:
        _extract(archive, folder)
    return folder


def tree_of(commit):
    """A folder with the code of a commit. Without the history, the test is skipped or fails."""
    tree = TREES / commit
    if tree.exists():
        return tree
    found = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True, check=False)
    if found.returncode:
        lacking(f"this clone lacks commit {commit}: run git fetch --unshallow")
    TREES.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=TREES) as folder, tarfile.open(fileobj=io.BytesIO(found.stdout)) as archive:
        _extract(archive, Path(folder, commit))
        with suppress(OSError):  # Another process was faster.
            Path(folder, commit).rename(tree)
    assert tree.is_dir()
    return tree


def _extract(archive, folder):
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    archive.extractall(folder)  # noqa: S202


def python_command(tree, *arguments):
    """The command for Python with these arguments. `-m` forks `stele` and `steled`."""
    arguments = [*map(str, arguments)]
    if arguments[:2] in (["-m", STELE], ["-m", STELED]) and tree != TREES / FIRST:
        return [*template_of(arguments[1], tree).command(arguments[1]), *arguments[2:]]
    return [sys.executable, "-P", *arguments]


def python(tree, *arguments, text=""):
    """Run Python with the code in `tree`, and return its output."""
    command = python_command(tree, *arguments)
    done = subprocess.run(
        command, input=text, env=environment_of(tree), capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout
