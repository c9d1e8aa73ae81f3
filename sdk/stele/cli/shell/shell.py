"""Runs the statements and commands of `stele shell`."""

from __future__ import annotations

import re
import shlex
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import nullcontext
from time import perf_counter
from typing import Any, NamedTuple, get_args

from stele.cli.data.documents import print_history
from stele.cli.data.queries import (
    StreamedRows,
    VerifiedRows,
    can_be_proved,
    columns_of,
    refuse_unproved_rows,
    report_completeness,
    report_erased,
    showing_warnings,
    timeout_for,
)
from stele.cli.data.query_progress import QueryProgress
from stele.cli.definitions.ledgers import print_tables
from stele.cli.options.connection import Session
from stele.cli.options.time_options import as_of_time
from stele.cli.process.exits import UsageError, complain
from stele.cli.proofs.verdicts import at_checkpoint, report_verified
from stele.cli.shell.pager import paged
from stele.cli.terminal.output import Format, Printer, item_of
from stele.client import BlockingClient, BlockingLedger, BlockingTransaction, NotFound
from stele.client.queries.script import Step, check_alone
from stele.format.wording import plural
from stele.query.syntax.tokens import first_word
from stele.rules.declaration import Declaration
from stele.wire.ledgers import IndexInfo
from stele.wire.query_time import TIMEOUT_S_MAX

SAMPLE_DOCUMENTS = 100
"""Documents that `\\d` reads to find their fields."""

_CHANGE_TABLES = ("CREATE", "DROP", "UNDROP")
_ALIASES = {"?": "help", "h": "help", "dt": "tables", "q": "quit", "exit": "quit"}
"""The names of commands in psql and other shells."""

_STATEMENT = "[STATEMENT]"
"""The usage text of a shell command that takes the rest of the line as one argument."""


class Leave(Exception):
    """The user wants to leave."""


class Command(NamedTuple):
    words: str
    does: str
    run: Callable[..., None]
    """The shell command's handler. Each word typed after the command's name is passed as an argument."""


class Shell:
    """A session with one ledger.

    `verifies`: verify answers that have proofs. `signs`: the ledger signs writes. `is_interactive`: show long
    output in a pager.
    """

    def __init__(
        self,
        client: BlockingClient,
        ledger: BlockingLedger,
        session: Session,
        *,
        verifies: bool,
        signs: bool = False,
        is_interactive: bool,
        query_timeout_s: float | None = None,
    ) -> None:
        """Set up the shell, and fetch the ledger's tables. `client` must have a trust policy.

        Raises SteleError when the ledger cannot be reached.
        """
        self.name = ledger.name
        self.as_of: int | str | None = None
        """The block or time that queries read; None for the present."""

        self.transaction: BlockingTransaction | None = None
        """The transaction opened by BEGIN, if any."""

        self._client = client
        self._ledger = ledger
        self._session = session
        self._format: Format = session.format
        self._verifies = verifies
        self._signs = signs
        self._is_interactive = is_interactive
        self._shows_time = False
        self._query_timeout_s = query_timeout_s
        self._last_statement = ""
        self.tables = self._active_tables()
        self.commands = {
            "as-of": Command(
                "[BLOCK | DATE] [TIME] [ZONE]", "query the past, or the present again", self._set_as_of
            ),
            "d": Command("TABLE", "show the fields and the declaration of a table", self._describe),
            "explain": Command(_STATEMENT, "show what a statement, or the last one, reads", self._explain),
            "help": Command("", "show this list", self._help),
            "history": Command("[TABLE] KEY", "show all revisions of a document", self._history),
            "output": Command(
                "table | json | csv | raw-csv", "choose how answers are shown", self._set_format
            ),
            "quit": Command("", "leave, as Ctrl-D does", self._leave),
            "tables": Command("", "list the tables, as \\dt does", self._list_tables),
            "timeout": Command("[SECONDS]", "give queries this time, or 30 seconds again", self._set_timeout),
            "timing": Command("", "show how long each query takes, or stop that", self._toggle_timing),
            "verify": Command("[TABLE] KEY", "verify a document, and show it", self._verify),
        }

    def run(self, step: Step) -> None:
        """Run a statement or a shell command. Raises SteleError, UsageError and Leave."""
        if step.is_command:
            self._command(step.text)
            return
        word = first_word(step.text)
        if word in ("BEGIN", "START"):
            check_alone(step.text, word)
            self._begin()
        elif word in ("COMMIT", "ROLLBACK", "ABORT"):
            check_alone(step.text, word)
            self._end(commits=word == "COMMIT")
        else:
            self._last_statement = step.text
            self._query(step.text)
        if word in _CHANGE_TABLES:
            self.tables = self._active_tables()

    def _command(self, text: str) -> None:
        name, _, rest = text[1:].partition(" ")
        name = name.removesuffix(";")
        name = "tables" if name == "d" and not rest else _ALIASES.get(name, name)
        command = self.commands.get(name)
        if name == "dialect":
            raise UsageError("the shell speaks only PartiQL: run this script with `stele schema apply`")
        if command is None:
            raise UsageError(f"there is no command \\{name}; \\help lists them")
        try:
            words = shlex.split(rest) if command.words != _STATEMENT else [rest] if rest.strip() else []
        except ValueError as error:
            raise UsageError(f"{text}: {error}") from error
        least, most = _counts(command.words)
        if not least <= len(words) <= most:
            raise UsageError(f"usage: \\{name} {command.words}".rstrip())
        command.run(*words)

    # Statements.

    def _begin(self) -> None:
        if self.transaction is not None:
            raise UsageError("a transaction is open: COMMIT or ROLLBACK it first")
        if self.as_of is not None:
            raise UsageError("a transaction reads the present: \\as-of first")
        if self._verifies:
            raise UsageError("reads in a transaction have no proofs: --unverified accepts that")
        self.transaction = self._ledger.begin()

    def _end(self, *, commits: bool) -> None:
        transaction, self.transaction = self.transaction, None
        if transaction is None:
            raise UsageError("no transaction is open: BEGIN one")
        if not commits:
            transaction.abort()
            return
        transaction.commit()
        if transaction.committed is not None:
            complain(f"committed as block {transaction.committed.seq}")

    def _query(self, statement: str) -> None:
        began_s = perf_counter()
        count = 0
        rows = StreamedRows(iter(()))

        def counted(progress: QueryProgress) -> Iterator[Any]:
            nonlocal count, rows
            options = self._moment() | {"on_progress": progress.on_progress}
            options["timeout_s"] = timeout_for(statement, self._query_timeout_s)
            if self.transaction is not None:
                rows = StreamedRows(progress.before(iter([self.transaction.query(statement)])))
            elif self._verifies and can_be_proved(statement):
                parts = self._ledger.rows_together(statement, verify=True, **options)
                rows = VerifiedRows(progress.before(parts))
            else:
                if self._verifies and not self._signs:
                    refuse_unproved_rows(statement)
                rows = StreamedRows(progress.before(self._ledger.rows_together(statement, **options)))
            for row in rows:
                count += 1
                yield row

        with (
            showing_warnings(),
            paged() if self._is_interactive else nullcontext(),
            QueryProgress() as progress,
        ):
            self._printer().rows(counted(progress), columns_of(statement))
            if self._is_interactive and self._format == "table":
                sys.stdout.write(f"({plural(count, 'row')})\n")
        if isinstance(rows, VerifiedRows):
            report_verified(self._session, self._format)
            report_completeness(rows.last)
        report_erased(rows.last)
        if self._shows_time:
            complain(f"{1000 * (perf_counter() - began_s):.1f} ms")

    def _printer(self) -> Printer:
        return Printer(self._format)

    def _moment(self) -> dict[str, Any]:
        if self.as_of is None:
            return {}
        return {"as_of_seq" if isinstance(self.as_of, int) else "as_of": self.as_of}

    def _active_tables(self) -> list[str]:
        return [table.name for table in self._ledger.tables() if table.state == "active"]

    # Commands.

    def _set_as_of(self, *words: str) -> None:
        moment = " ".join(words)
        if self.transaction is not None:
            raise UsageError("a transaction reads the present: COMMIT or ROLLBACK it first")
        self.as_of = int(moment) if moment.isdecimal() else as_of_time("as-of", moment) if moment else None

    def _describe(self, table: str) -> None:
        info = self._ledger.table(table)
        declaration = info.declaration or Declaration()
        declared = dict(zip([each.name for each in declaration.fields], info.definitions or (), strict=False))
        fields = {name: Counter[str]() for name in declared}
        documents = 0
        for document in self._ledger.scan(table, limit=SAMPLE_DOCUMENTS, **self._moment()):
            documents += 1
            for name, value in document.data.items():
                fields.setdefault(name, Counter())[_type_of(value)] += 1
        items = [
            {
                "field": name,
                "types": ", ".join(types),
                "documents": f"{types.total()} of {documents}",
                "indexes": ", ".join(_shown(each) for each in info.indexes if name in _names_in(each.fields))
                or None,
            }
            | ({"declared": declared.get(name)} if declared else {})
            for name, types in fields.items()
        ]
        self._printer().items(
            items, ("field", "types", "documents", "indexes", *["declared"] * bool(declared))
        )
        for check in (info.definitions or [])[len(declared) :]:
            complain(check)
        if info.labels:
            complain(f"PostgreSQL's dialect knows {', '.join(info.labels)}")
        if declaration.closed:
            complain("closed: other fields are refused")
        if info.write_once_seq is not None:
            complain(f"write-once since block {info.write_once_seq}")

    def _explain(self, statement: str = "") -> None:
        self._query(f"EXPLAIN {statement or self._last_statement}")

    def _help(self) -> None:
        sys.stdout.write("A statement ends with a semicolon: SELECT * FROM …;\n")
        sys.stdout.write("BEGIN; opens a transaction, and COMMIT; ROLLBACK; or ABORT; ends it.\n\n")
        for name, command in self.commands.items():
            sys.stdout.write(f"  \\{name} {command.words}".ljust(32) + command.does + "\n")

    def _history(self, *words: str) -> None:
        table, key = self._document(words)
        with paged() if self._is_interactive else nullcontext():
            revisions = self._ledger.history(table, key, verify=self._verifies)
            print_history(self._printer(), revisions)
        if self._verifies:
            report_verified(self._session, self._format)

    def _set_format(self, name: str) -> None:
        formats: tuple[Format, ...] = get_args(Format)
        for each in formats:
            if each == name:
                self._format = each
                return
        raise UsageError(f"output is {', '.join(formats)}, not {name!r}")

    def _leave(self) -> None:
        raise Leave

    def _list_tables(self) -> None:
        self.tables = self._active_tables()
        print_tables(self._printer(), self._ledger.tables())

    def _set_timeout(self, seconds: str = "") -> None:
        if seconds and not (re.fullmatch(r"[0-9]+(\.[0-9]+)?", seconds) and float(seconds) <= TIMEOUT_S_MAX):
            raise UsageError(f"a timeout is 0 to {TIMEOUT_S_MAX} seconds, not {seconds!r}")
        self._query_timeout_s = float(seconds) if seconds else None

    def _toggle_timing(self) -> None:
        self._shows_time = not self._shows_time

    def _verify(self, *words: str) -> None:
        table, key = self._document(words)
        self._session.trusted_key(self._client, self.name)
        document = self._ledger.get(table, key, verify=True, **self._moment())
        item = item_of(document)
        del item["proof"]
        self._printer().item(item)
        complain(f"proved as of block {document.read_seq}")
        report_verified(self._session, self._format, at_checkpoint(document))

    def _document(self, words: Sequence[str]) -> tuple[str, str]:
        """Parse `[TABLE] KEY` into (table, key).

        Without TABLE, raises NotFound or UsageError unless exactly one table has had the key.
        """
        if len(words) == 2:
            return words[0], words[1]
        (key,) = words
        found = [table for table in self.tables if self._has(table, key)]
        if not found:
            raise NotFound(f"no table has a document {key!r}")
        if len(found) > 1:
            raise UsageError(f"name the table, too: {', '.join(found)} have a document {key!r}")
        return found[0], key

    def _has(self, table: str, key: str) -> bool:
        try:
            return any(True for _ in self._ledger.history(table, key, limit=1, verify=False))
        except NotFound:
            return False


def _counts(words: str) -> tuple[int, int]:
    """The minimum and maximum number of arguments of a command."""
    alternatives = words.replace(" | ", "|").split()
    return sum(not each.startswith("[") for each in alternatives), len(alternatives)


def _shown(index: IndexInfo) -> str:
    return index.name if index.state == "ready" else f"{index.name} ({index.state})"


def _names_in(paths: Iterable[str]) -> list[str]:
    """The top-level fields of paths into documents."""
    return [path.partition(".")[0] for path in paths]


def _type_of(value: object) -> str:
    match value:
        case None:
            return "null"
        case bool():
            return "boolean"
        case int() | float():
            return "number"
        case str():
            return "text"
        case dict():
            return "object"
    return "array"
