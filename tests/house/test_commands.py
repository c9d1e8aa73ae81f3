"""Every command that the documents show works: blocks fenced with ```sh run against a demo cluster.

A document is run from top to bottom in one shell that stops at the first failure. What cannot run here (it
never ends, or needs a machine of its own) is fenced with ```console or ```text. The pages of a folder share
a cluster and a working directory, and run in the manual's order, so a page can continue an earlier one.

Assertions stay out of the reader's commands. They are comments below a block, and each names a line of that
block that holds a whole command:

    <!-- test: line 2 prints 70.00 -->
    <!-- test: line 3 exits with 4 -->
"""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from textwrap import dedent

import pytest

from tests import postgres_server
from tests.cluster.cluster import Cluster
from tests.forks import stele_command, steled_command, write_scripts
from tests.house.tree import ROOT, relative
from tests.ports import free_port
from tests.qldb.export.synthetic import write_sample
from tests.waiting import eventually

BLOCK = re.compile(r"^( *)```sh\n(.*?)^\1```$((?:\s*<!-- test:[^\n]*)*)", re.MULTILINE | re.DOTALL)
ASSERTION = re.compile(r"<!-- test: line ([1-9]\d*) (?:prints (.+)|exits with (\d+)) -->")
SHOWN_PORT = 7400
SHOWN_SERVICE_PORTS = (8080, 4318)
SHOWN_POSTGRES_PORT = 5432
SHOWN_GATEWAY_PORT = 5433
RAFT_PORT_OFFSET = 100
NODES = 3
SHOWN_NODES = 5
"""The demo's, and nodes that documents add to it."""

SCRIPT_TIMEOUT_S = 280.0

PAGES = [ROOT / "docs" / name for name in re.findall(r"\S+\.md", (ROOT / "mkdocs.yml").read_text())]
PAGES = [path for path in PAGES if path.exists()]  # test_documents.py reports a missing page.
DOCUMENTS = [path for path in [ROOT / "README.md", *PAGES] if BLOCK.search(path.read_text(encoding="utf-8"))]
GUESTS = {ROOT / "docs/start/postgres.md": (ROOT / "docs/verify/questions.md", "## Clean up")}
"""Pages that run within another page, before one of its headings, because they need its database."""
DOCUMENTS = [path for path in DOCUMENTS if path not in dict(GUESTS.values())]
FOLDERS = sorted({path.parent for path in DOCUMENTS})
FIRST_STEPS = (ROOT, ROOT / "docs/start")

pytestmark = pytest.mark.system


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("demo"), nodes=NODES).running() as running:
        yield running


@pytest.fixture(scope="module")
def scripts(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with `stele` and `steled`, which are forked."""
    return write_scripts(tmp_path_factory.mktemp("bin"), stele=stele_command(), steled=steled_command())


def run(script: str, *, folder: Path, home: Path, path: str) -> None:
    """Run a script in a shell that stops at the first failure; what it printed is in the error."""
    shell = subprocess.Popen(
        ["bash", "-xeuo", "pipefail", "-c", script],
        cwd=folder,
        env={**os.environ, "PATH": path, "HOME": str(home), "XDG_STATE_HOME": ""},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    try:
        out, err = shell.communicate(timeout=SCRIPT_TIMEOUT_S)
    finally:
        # What it started in the background ends with it, also when it failed half way.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
    assert shell.returncode == 0, f"{out[-3000:]}\n{err[-3000:]}"


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "folder",
    [each if each in FIRST_STEPS else pytest.param(each, marks=pytest.mark.extended) for each in FOLDERS],
    ids=relative,
)
def test_commands_of_a_folder_work(
    folder: Path, cluster: Cluster, tmp_path: Path, scripts: Path, subtests: pytest.Subtests
) -> None:
    (tmp_path / "var").mkdir()
    (tmp_path / "var" / "demo").symlink_to(cluster.data)
    for document in DOCUMENTS:
        if document.parent == folder:
            with subtests.test(document.name):
                follow(document, cluster, tmp_path, scripts)


def script_of(text: str) -> str:
    """The commands of a page, with the assertions of its comments."""
    script: list[str] = []
    applied = 0
    for _, commands, comments in BLOCK.findall(text):
        lines = dedent(commands).split("\n")
        for number, printed, exit_code in ASSERTION.findall(comments):
            index = int(number) - 1
            if printed:
                lines[index] += f" | grep -F -- {shlex.quote(printed)}"
            else:
                lines[index] = f"exited=0; {lines[index]} || exited=$?; test $exited -eq {exit_code}"
            assert " #" not in lines[index], "a shell comment would hide the assertion"
            applied += 1
        script += lines
    assert applied == text.count("<!-- test:"), "an assertion is malformed, or does not follow a block"
    return "\n".join(script)


@pytest.mark.parametrize(
    ("command", "assertion", "holds"),
    [
        ("echo 70.00", "prints 70.00", True),
        ("echo 70100", "prints 70.00", False),
        ("(echo 70.00; exit 1)", "prints 70.00", False),
        ("(exit 4)", "exits with 4", True),
        ("true", "exits with 4", False),
        ("true  # a remark", "prints 70.00", False),
        ("echo 70.00", "shows 70.00", False),
    ],
)
def test_assertions_in_comments_count(command: str, assertion: str, holds: bool, tmp_path: Path) -> None:
    page = f"```sh\ntrue\n{command}\ntrue\n```\n\n<!-- test: line 2 {assertion} -->\n"
    with contextlib.nullcontext() if holds else pytest.raises(AssertionError):
        run(script_of(page), folder=tmp_path, home=tmp_path, path=os.environ["PATH"])


def follow(document: Path, cluster: Cluster, tmp_path: Path, scripts: Path) -> None:
    text = document.read_text(encoding="utf-8")
    if document in GUESTS:
        guest, heading = GUESTS[document]
        before, after = text.split(heading)
        text = before + guest.read_text(encoding="utf-8") + after
    script = script_of(text)
    for number in range(SHOWN_NODES):
        for offset in (0, RAFT_PORT_OFFSET):
            shown, real = SHOWN_PORT + offset + number, cluster.port + offset + number
            script = re.sub(rf"\b{shown}\b", str(real), script)
    script = re.sub(rf"\b{SHOWN_GATEWAY_PORT}\b", cluster.nodes()[0].postgres.rpartition(":")[2], script)
    if "psql -h" in script and shutil.which("psql") is None:
        pytest.skip("needs psql")
    if "softhsm2-util" in script and shutil.which("softhsm2-util") is None:
        pytest.skip("needs Debian's package softhsm2")
    if "examples/" in script:
        shutil.copytree(ROOT / "examples", tmp_path / "examples", dirs_exist_ok=True)
    for shown in SHOWN_SERVICE_PORTS:
        if str(shown) in script:
            script = re.sub(rf"\b{shown}\b", str(free_port()), script)
    if "exports/dmv" in script:
        write_sample(tmp_path / "exports")
    path = f"{scripts}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    with contextlib.ExitStack() as stack:
        if "postgresql://" in script:
            server = stack.enter_context(postgres_server.running())
            script = re.sub(rf"\b{SHOWN_POSTGRES_PORT}\b", str(server.port), script)
            path += f":{server.folder.programs}"
        run(script, folder=tmp_path, home=tmp_path, path=path)


def test_commands_that_the_demo_prints_work(cluster: Cluster, tmp_path: Path) -> None:
    """As typed by someone who has just seen them, without the environment activated."""
    log = cluster.root / "demo.log"
    eventually(lambda: b"Try:\n" in log.read_bytes(), "the demo has printed its commands")
    printed = log.read_text(encoding="utf-8")
    commands = [line.strip() for line in printed.split("Try:\n", 1)[1].split("\n\n", 1)[0].splitlines()]
    assert len(commands) == 3
    # The demo runs in this folder too, so a relative path that it prints is right here.
    run("\n".join(commands), folder=Path.cwd(), home=tmp_path, path="/usr/local/bin:/usr/bin:/bin")
