"""The packages, make and the client's advice agree on the Pythons that run a server."""

import os
import shutil
import subprocess
import sys
import tomllib

import pytest
from packaging.specifiers import SpecifierSet

from stele.common.extras import install_advice
from tests.house.tree import ROOT

# Runs scripts as the described Python would. Instead of creating .venv, it records its name and fails.
STAND_IN = """
import pathlib, platform, runpy, sys, sysconfig
if sys.argv[1] == "-m":
    pathlib.Path("chosen").write_text(pathlib.Path(sys.argv[0]).stem)
    sys.exit(1)
sys.version_info = (3, {minor}, 1)
platform.python_implementation = lambda: {implementation!r}
sysconfig.get_config_var = {variables!r}.get
sysconfig.get_path = lambda name: "bin"
del sys.argv[0]
if advice := runpy.run_path(sys.argv[0]).get("install_advice"):
    print(advice("", of_server=True))
"""
TOOLS = {"cc", "c++", "Python.h"}


class Machine:
    """A copy of the Makefile, with only stand-ins on the PATH."""

    def __init__(self, folder):
        self.folder = folder
        for name in ("bin", "sdk", ".ci"):
            (folder / name).mkdir()
        for name in ("demo.lock", "requirements.lock", "pyproject.toml", "sdk/pyproject.toml"):
            (folder / name).touch()
        shutil.copy(ROOT / ".ci/check-python", folder / ".ci")
        (folder / "Makefile").write_text((ROOT / "Makefile").read_text().replace("/usr/bin/", "absent/"))
        for name in TOOLS:
            (folder / "bin" / name).touch(0o755)
        (folder / "bin/echo").symlink_to(shutil.which("echo"))

    def add_python(self, name, minor, implementation="CPython", **variables):
        script, program = self.folder / f"{name}.py", self.folder / "bin" / name
        script.write_text(STAND_IN.format(minor=minor, implementation=implementation, variables=variables))
        program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -S "{script}" "$@"\n')
        program.chmod(0o755)
        return program

    def chosen(self, *arguments):
        """The Python with which make replaces .venv, or None if make refuses."""
        done = subprocess.run(
            [shutil.which("make"), "setup", *arguments],
            cwd=self.folder,
            env={"PATH": str(self.folder / "bin"), "LD_LIBRARY_PATH": os.environ.get("LD_LIBRARY_PATH", "")},
            capture_output=True,
            text=True,
        )
        if (self.folder / "chosen").exists():
            return (self.folder / "chosen").read_text()
        assert done.returncode != 0
        assert "PYTHON=" in done.stderr
        return None


@pytest.fixture
def machine(tmp_path):
    if not shutil.which("make"):
        pytest.skip("needs make")
    return Machine(tmp_path)


def allows(manifest, minor):
    project = tomllib.loads((ROOT / manifest).read_text())["project"]
    return f"3.{minor}.1" in SpecifierSet(project["requires-python"])


def advises_only_pip(python):
    advice = subprocess.check_output([python, ROOT / "sdk/stele/common/extras.py"], text=True)
    return advice.strip() == install_advice("", of_server=True)


@pytest.mark.parametrize(("minor", "serves"), [(10, False), (11, True), (14, True), (15, False)])
def test_the_bounds_agree(machine, minor, serves):
    python = machine.add_python("python3", minor)
    assert allows("pyproject.toml", minor) == serves
    assert (machine.chosen() == "python3") == serves
    if minor >= 11:
        assert allows("sdk/pyproject.toml", minor)
        assert advises_only_pip(python) == serves


@pytest.mark.parametrize("build", [{"implementation": "PyPy"}, {"Py_GIL_DISABLED": 1}])
def test_other_builds_are_refused(machine, build):
    assert not advises_only_pip(machine.add_python("python3", 13, **build))
    assert machine.chosen() is None


@pytest.mark.parametrize("minor", [11, 12, 13, 14])
def test_make_finds_another_python_unless_one_is_named(machine, minor):
    machine.add_python("python3", 15)
    machine.add_python(f"python3.{minor}", minor)
    assert machine.chosen("PYTHON=python3") is None
    assert machine.chosen() == f"python3.{minor}"


@pytest.mark.parametrize("tool", sorted(TOOLS))
def test_make_avoids_a_python_that_needs_a_missing_tool(machine, tool):
    (machine.folder / "bin" / tool).unlink()
    machine.add_python("python3", 14)
    assert machine.chosen() is None
    machine.add_python("python3.13", 13)
    assert machine.chosen() == "python3.13"
