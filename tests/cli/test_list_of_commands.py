"""`--help` and `--version` of both programs, which import no command."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest
from cyclopts import App

from node.cli import main as steled
from stele.cli import main as stele


@pytest.mark.parametrize(
    ("app", "commands"), [(stele.build_app(), stele.COMMANDS), (steled.app, steled.COMMANDS)]
)
def test_each_summary_is_the_first_line_of_the_commands_own_help(
    app: App, commands: dict[str, tuple[str, str]]
) -> None:
    for name, (_, summary) in commands.items():
        assert app[name].help.partition("\n\n")[0].replace("\n", " ").strip() == summary


def test_every_command_is_in_one_group() -> None:
    assert sorted(name for names in stele.GROUPS.values() for name in names) == sorted(stele.COMMANDS)


def test_help_lists_the_commands_by_group(capsys: pytest.CaptureFixture[str]) -> None:
    assert stele.run(["--help"]) == 0
    panels = capsys.readouterr().out.split("╭─ ")[1:]
    listed = [(each.partition(" ─")[0], set(re.findall(r"^│ (\w+)", each, re.MULTILINE))) for each in panels]
    assert listed == [*((title, set(names)) for title, names in stele.GROUPS.items()), ("Help", set())]
    assert stele.run(["ledger", "--help"]) == 0
    assert "╭─ Commands" in capsys.readouterr().out


@pytest.mark.system
@pytest.mark.parametrize("program", ["stele.cli.main", "node.cli.main"])
@pytest.mark.parametrize("option", ["--help", "--version"])
def test_what_answers_at_once_imports_no_http_client(program: str, option: str) -> None:
    run = f"import sys, {program}\ntry: {program}.main()\nfinally: assert 'aiohttp' not in sys.modules"
    ended = subprocess.run([sys.executable, "-c", run, option], capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr
    assert ended.stdout
