"""The page on compliance makes no claim without a command, and each command exists."""

from __future__ import annotations

import re
import shlex

import pytest
from cyclopts import App

from node.cli.main import app as steled
from stele.cli.main import build_app
from tests.house.hosts import sections

REGULATIONS = sections("verify/compliance")
COMMAND = re.compile(r"`(steled?) ([^`]*)`")
PLACEHOLDERS = {"SEQ": "1", "N": "30", "M": "60", "DATE": "2026-01-01"}


def parses(app: App, command: str) -> None:
    """Raises CycloptsError for a command or an option that does not exist."""
    words = [PLACEHOLDERS.get(word, word) for word in shlex.split(command)]
    app.parse_args(words, exit_on_error=False, print_error=False)


@pytest.mark.parametrize("regulation", REGULATIONS)
def test_each_claim_has_a_command_that_exists(regulation: str) -> None:
    text = REGULATIONS[regulation]
    commands = COMMAND.findall(text)
    assert commands
    for program, command in commands:
        parses(steled if program == "steled" else build_app(), command)
    rows = [line.strip("| ").split(" | ") for line in text.splitlines() if line.startswith("| ")]
    # What is left to the operator needs none.
    unshown = [row[0] for row in rows[1:] if "`" not in row[-1] and "nothing: that is you" not in row[1]]
    assert unshown == []
