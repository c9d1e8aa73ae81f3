"""The wheels work without extras, outside the checkout."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from stele.common.extras import install_advice
from tests.house.tree import ROOT, relative, repository_files
from tests.local.processes import end_node
from tests.ports import free_demo_port
from tests.waiting import eventually

pytestmark = pytest.mark.extended


def install(folder):
    """Install the two wheels, with the versions of the lock. Returns the folder of their commands."""
    source, wheels, venv = folder / "source", folder / "wheels", folder / "venv"
    for path in repository_files():
        (source / relative(path)).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, source / relative(path))
    pins = re.findall(r"^(\S+==.+?) \\$", (ROOT / "requirements.lock").read_text(), re.MULTILINE)
    (folder / "pins").write_text("\n".join(pins))
    pip = sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"
    subprocess.run(
        [*pip, "wheel", "--no-deps", "--no-build-isolation", "-w", wheels, source, source / "sdk"], check=True
    )
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
    into = "--python", venv / "bin/python", "install", "--no-compile", "--constraint", folder / "pins"
    subprocess.run([*pip, *into, *wheels.iterdir()], check=True)
    shutil.rmtree(source)
    return venv / "bin"


def code_of(page, language):
    return "".join(
        re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)
    )


def use_local_ledger(commands):
    python = commands / "python", "-P", "-c"
    for page in ("README.md", "docs/develop/local.md"):
        assert b"120" in subprocess.check_output([*python, code_of(page, "python")])
    script = """
        stele policy make books -o local.policy --local books
        stele receipt get books fees ZH-2048 -o fee.json --local books
        stele-verify fee.json --policy local.policy
    """
    subprocess.run(["/bin/sh", "-ec", script], env={**os.environ, "PATH": str(commands)}, check=True)
    end_node(Path("books").absolute())
    shutil.rmtree(next(commands.parent.glob("lib/*/site-packages/node")))
    refused = subprocess.run([*python, code_of("README.md", "python")], capture_output=True, text=True)
    assert "stele-server" in refused.stderr.splitlines()[-1]


def follow_readme(commands, port):
    script = code_of("README.md", "sh").replace(":7400", f":{port}")
    environment = {**os.environ, "PATH": f"{commands}:/usr/bin:/bin"}
    assert b"100.50" in subprocess.check_output(["bash", "-euc", script], env=environment)


@pytest.mark.timeout(600)
def test_demo_query_verify_and_backup(tmp_path, monkeypatch, capfd):
    monkeypatch.delenv("PYTHONPATH", raising=False)
    commands = install(tmp_path)
    port, project = free_demo_port(), tmp_path / "project"
    for package in ("storage", "node", "stele"):  # The user's own.
        (project / package).mkdir(parents=True)
        (project / package / "__init__.py").write_text("raise SystemExit('not of Stele')")
    monkeypatch.chdir(project)
    monkeypatch.setenv("STELE_ENDPOINTS", f"http://127.0.0.1:{port}")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))

    def stele(*arguments, code=0):
        done = subprocess.run([commands / "stele", *arguments], capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    for unknown in ("help", "documnt"):
        assert "document" in stele(unknown, code=2)
    options = f"--port={port}", f"--postgres-port={port + 50}", "--ready-file=ready"
    with subprocess.Popen([commands / "steled", "demo", *options]) as demo:
        try:
            eventually(lambda: demo.poll() or Path("ready").exists(), "the demo is ready")
            follow_readme(commands, port)
            stele("table", "create", "sample", "own")
            stele("document", "put", "sample", "own", "large", json.dumps({"numbers": [0.5] * 20_000}))
            assert "20000" in stele("query", "sample", "SELECT SIZE(numbers) FROM own")
            stele("verify", "sample")
            stele("backup", "create", "backups")
            stele("backup", "verify", "backups")
        finally:
            demo.terminate()
    assert demo.returncode == 0
    assert install_advice("gateway") in capfd.readouterr().err
    use_local_ledger(commands)
