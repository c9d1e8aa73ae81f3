"""An application's module with the name of a server's package is named in the error."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize("name", ["storage.py", "consensus/__init__.py"])
def test_the_hiding_file_is_named(name, tmp_path, monkeypatch):
    hiding = tmp_path / name
    hiding.parent.mkdir(exist_ok=True)
    hiding.touch()
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    command = [sys.executable, "-P", "-m", "node.cli.main", "serve", "--help"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert [str(hiding) in line for line in done.stderr.splitlines()] == [True]
