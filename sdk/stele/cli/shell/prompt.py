"""The interactive prompt, with syntax colours, completion and a history."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable
from pathlib import Path

from prompt_toolkit import PromptSession
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.filters import Condition
from prompt_toolkit.formatted_text import StyleAndTextTuples
from prompt_toolkit.formatted_text.utils import split_lines
from prompt_toolkit.history import FileHistory, History, InMemoryHistory
from prompt_toolkit.lexers import Lexer
from prompt_toolkit.styles import Style

from stele.cli.process.exits import complain
from stele.cli.shell.shell import Shell
from stele.client.queries.script import is_complete
from stele.client.trust.memory import state_path
from stele.common.files import write_private
from stele.query.syntax.expressions import AGGREGATES, WINDOW_FUNCTIONS
from stele.query.syntax.tokens import KEYWORDS, RESERVED, spans
from stele.query.values.functions import FUNCTIONS, OPTIONED

HISTORY_SIZE_BYTES_MAX = 1 << 20
"""Maximum size of the history file. Its older half is dropped beyond."""

_STYLE = Style.from_dict(
    {
        "keyword": "bold ansiblue",
        "text": "ansigreen",
        "open": "ansigreen",
        "ion": "ansigreen",
        "number": "ansicyan",
        "space": "ansibrightblack",
        "wrong": "bg:ansired",
    }
)
_word = re.compile(r'"?[\w$-]*$')
_command = re.compile(r"\s*\\[\w-]*$")
_plain_name = re.compile(r"[^\W\d][\w$]*").fullmatch


class _Colours(Lexer):
    def lex_document(self, document: Document) -> Callable[[int], StyleAndTextTuples]:
        text = document.text
        if text.lstrip().startswith("\\"):
            parts: StyleAndTextTuples = [("", text)]
        else:
            parts = [(f"class:{_look_of(kind, text[a:b])}", text[a:b]) for kind, a, b in spans(text)]
        lines = list(split_lines(parts))
        return lambda number: lines[number] if number < len(lines) else []


def _look_of(kind: str, text: str) -> str:
    return "keyword" if kind == "name" and text.upper() in KEYWORDS else kind


class _Words(Completer):
    """Completes commands, keywords, functions and tables."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterable[Completion]:
        before = document.text_before_cursor
        begun = _word.search(before)
        word = "" if begun is None else begun[0]
        if _command.match(before):
            known = [(name, "command") for name in self._shell.commands]
        elif not word:
            return
        else:
            known = [(_quoted(name), "table") for name in self._shell.tables]
            known += [(name, "keyword") for name in sorted(KEYWORDS)]
            known += [
                (name, "function") for name in sorted({*FUNCTIONS, *OPTIONED, *AGGREGATES, *WINDOW_FUNCTIONS})
            ]
        wanted = word.strip('"').lower()
        for name, kind in known:
            if name.strip('"').lower().startswith(wanted):
                # Complete lower-case input in lower case.
                shown = name.lower() if kind in ("keyword", "function") and word.islower() else name
                yield Completion(shown, -len(word), display_meta=kind)


def _quoted(table: str) -> str:
    return table if _plain_name(table) and table.upper() not in RESERVED else f'"{table}"'


class _PrivateHistory(FileHistory):
    """The history, in a file readable only by its owner. Lines that begin with a space are not stored."""

    def __init__(self, path: Path) -> None:
        """Open or create the history file, and trim it if it is too large. Raises OSError."""
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        os.close(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600))
        kept = path.read_bytes()
        if len(kept) > HISTORY_SIZE_BYTES_MAX:
            _, _, newer = kept[-HISTORY_SIZE_BYTES_MAX // 2 :].partition(b"\n# ")
            write_private(path, b"\n# " + newer)
        super().__init__(path)

    def store_string(self, string: str) -> None:
        if not string.startswith(" "):
            super().store_string(string)


def _history() -> History:
    path = state_path().with_name("shell-history")
    try:
        return _PrivateHistory(path)
    except OSError as error:
        complain(f"warning: the history will not be saved: {error}")
        return InMemoryHistory()


class Prompt:
    """Reads whole statements. Enter starts a new line until there is a semicolon."""

    def __init__(self, shell: Shell) -> None:
        self._shell = shell
        self._session: PromptSession[str] = PromptSession(
            self._message,
            lexer=_Colours(),
            completer=_Words(shell),
            complete_while_typing=False,
            history=_history(),
            style=_STYLE,
            multiline=Condition(lambda: not is_complete(self._session.default_buffer.text)),
            prompt_continuation=lambda width, _, wraps: ("" if wraps else "." * (width - 1)).ljust(width),
        )

    def read(self) -> str:
        """Read a statement.

        Raises EOFError when the user leaves, and KeyboardInterrupt when the user discards the input.
        """
        return self._session.prompt()

    def _message(self) -> str:
        shell = self._shell
        state = "" if shell.as_of is None else f" as of {shell.as_of}"
        if shell.transaction is not None:
            state = " (transaction)" if shell.transaction.failure is None else " (failed transaction)"
        return f"{shell.name}{state}> "
