"""Parses the commands of units and pods, without running them."""

import os
from unittest.mock import patch

from stele.cli.main import build_app


def parsed(words, variables):
    """The arguments of the command's function. Raises CycloptsError."""
    with patch.dict(os.environ, variables):
        _, bound, _ = build_app(lists_commands=False).parse_args(words[1:], exit_on_error=False)
    return bound.arguments
