"""`stele schema`: print a ledger's schema as a script, and apply SQL migration files."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from cyclopts import App

from stele.cli.options.connection import CONNECTION, Connection, Unverified
from stele.cli.process.exits import Exit, complain
from stele.cli.process.failures import describe, exit_of
from stele.cli.schema.printing import omissions, script_of
from stele.client import SteleError
from stele.client.schema.deployment import Deployment
from stele.client.schema.files import read_folder
from stele.client.schema.labels import as_labelled
from stele.wire.schema_claims import RECORDS

schema_app = App(name="schema", help="Show a ledger's definitions as a script, or apply scripts.")


@schema_app.command(name="show")
def show_schema(
    ledger: str, /, *, unverified: Unverified = False, connection: Connection = CONNECTION
) -> None:
    """Print tables, indexes and rules as a script, and name what the script leaves out."""
    with connection.open_unproved("a ledger's definitions", unverified=unverified) as client:
        opened = client.ledger(ledger)
        names = [each.name for each in opened.tables() if each.state == "active" and each.name != RECORDS]
        tables = [opened.table(name) for name in sorted(names)]
        omitted = [f"not in this script: {each}" for each in omissions(opened, client.whoami(), tables)]
    omitted += [
        f"not in this script: the stored names of {each.label} ({', '.join(each.labels)})"
        for each in tables
        if each.labels
    ]
    for each in omitted:
        complain(each)
        sys.stdout.write(f"-- {each}\n")
    sys.stdout.writelines(
        script_of(as_labelled(tables)) if tables else ["-- no tables\n"]
    )  # `apply` refuses empty files.


@schema_app.command(name="apply")
def apply_schema(
    ledger: str,
    folder: Path,
    /,
    *,
    preview: bool = False,
    continue_fill: bool = False,
    connection: Connection = CONNECTION,
) -> int:
    """Run a folder's numbered SQL files in order, each once. Repeat the command to resume.

    Exit code 4: the files differ from those that were applied. A folder that only lacks later files gets a
    warning.

    Parameters
    ----------
    folder
        It has files such as 001_accounts.sql.
    preview
        List the pending files, and write nothing.
    continue_fill
        Accept a correction of a half-done UPDATE or DELETE, and apply it to the remaining rows only.
    """

    def warn(text: str) -> None:
        complain(f"warning: {text}")

    scripts = read_folder(folder)

    async def apply() -> int:
        async with connection.open_async(connection.trust(), connection.memory()) as client:
            deployment = Deployment(
                client.ledger(ledger), continue_fill, on_warning=warn, on_progress=complain
            )
            try:
                if not preview:
                    async for name in deployment.apply(scripts):
                        sys.stdout.write(f"applied {name}\n")
                elif pending := await deployment.preview(scripts):
                    sys.stdout.writelines(f"pending {name}\n" for name in pending)
                    return Exit.OK
            except SteleError as error:
                complain(f"{folder}: {describe(error, takes_key=False)}")
                return exit_of(error)
        state = "ahead of" if deployment.report.later else "at"
        sys.stdout.write(f"ledger {ledger} is {state} {scripts[-1].name}\n")
        return Exit.OK

    return asyncio.run(apply())
