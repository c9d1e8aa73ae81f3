"""stele shell"""

from __future__ import annotations

import io
import sys
from typing import Annotated

from cyclopts import Parameter

from stele.cli.data.queries import QueryTimeout
from stele.cli.options.connection import SESSION, Session, Unverified
from stele.cli.options.signing_keys import AUTHOR, Author
from stele.cli.process.exits import Exit, InputError, UsageError, complain
from stele.cli.process.failures import describe, exit_of
from stele.cli.shell.shell import Leave, Shell
from stele.client import SteleError
from stele.client.queries.script import steps_of
from stele.load.sources import STANDARD_INPUT, opened


def shell(
    ledger: str,
    /,
    *,
    file: Annotated[str | None, Parameter(name=["--file", "-f"])] = None,
    unverified: Unverified = False,
    query_timeout_s: QueryTimeout = None,
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> int:
    """Run PartiQL statements interactively or from a script.

    Statements end with a semicolon, and \\help lists the commands. A script stops at its first error.

    Parameters
    ----------
    file
        A script; - is standard input, which is also the default unless it is a terminal.
    """
    is_interactive = file is None and sys.stdin.isatty() and sys.stdout.isatty()
    signer = author.key()
    with session.open(first_use=True) as client:
        verifies = session.trusts and not unverified
        reached = client.ledger(ledger, signer=signer)
        found = Shell(
            client,
            reached,
            session,
            verifies=verifies,
            signs=signer is not None,
            is_interactive=is_interactive,
            query_timeout_s=query_timeout_s,
        )
        code = _typed(found) if is_interactive else _script(found, file or STANDARD_INPUT)
        if found.transaction is not None:
            found.transaction.abort()
            if code == Exit.OK:
                raise UsageError(
                    "a transaction was left open, and its writes are discarded: end it with COMMIT"
                )
    return code


def _script(shell: Shell, path: str) -> int:
    with opened(path) as source:
        for step in steps_of(io.TextIOWrapper(source.begin(), encoding="utf-8", newline="")):
            try:
                shell.run(step)
                sys.stdout.flush()
            except Leave:
                break
            except (SteleError, UsageError) as error:
                complain(f"{path}, line {step.line}: {describe(error, takes_key=False)}")
                return exit_of(error)
    return Exit.OK


def _typed(shell: Shell) -> int:
    # Imported on demand: it takes a tenth of a second.
    from stele.cli.shell.prompt import Prompt

    prompt = Prompt(shell)
    while True:
        is_typing = True
        try:
            typed = prompt.read()
            is_typing = False
            for step in steps_of(typed.splitlines(keepends=True)):
                shell.run(step)
        except (EOFError, Leave):
            return Exit.OK
        except KeyboardInterrupt as interrupt:
            if interrupt.args:  # SIGTERM or SIGHUP
                raise
            if not is_typing:
                sys.stderr.write("\n")  # The terminal has printed ^C.
        except (SteleError, UsageError, InputError) as error:
            complain(describe(error, takes_key=False))
