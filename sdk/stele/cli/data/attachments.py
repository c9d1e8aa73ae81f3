"""`stele attachment`: upload, download, list and prove the files attached to documents."""

from __future__ import annotations

import hashlib
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from stele.cli.data.documents import read_data
from stele.cli.data.key_hints import hinting_at_key
from stele.cli.data.uncertain_files import list_uncertain
from stele.cli.options.connection import CONNECTION, SESSION, Connection, File, Flag, InputArgument, Session
from stele.cli.options.context import Context, context_of
from stele.cli.process.exits import UsageError, complain
from stele.cli.proofs.verdicts import report_verified
from stele.cli.terminal.progress import progress_bar
from stele.client import BlockingLedger
from stele.client import File as AttachedFile
from stele.client.files.attachments import OnProgress
from stele.common.errors import InputError
from stele.common.observer import Meter
from stele.common.outputs import check_output, output_file
from stele.load.sources import STANDARD_INPUT

COLUMNS = ("name", "size_bytes", "media_type", "version", "at", "id")

attachment_app = App(name="attachment", help="Attach files to documents, list and download them.")
attachment_app.command(list_uncertain, name="uncertain")


@attachment_app.command(name="put")
def put_attachment(
    ledger: str,
    table: str,
    key: str,
    /,
    *paths: InputArgument,
    name: str | None = None,
    media_type: str | None = None,
    data: InputArgument | None = None,
    if_version: int | None = None,
    if_absent: Flag = False,
    idempotency_key: str | None = None,
    refuse_growth: bool = True,
    unsigned: Flag = False,
    context: Context = (),
    session: Session = SESSION,
) -> None:
    """Attach files of up to 1 GiB each to a document, with one new revision.

    After an interruption, the same command sends only what is missing.

    Parameters
    ----------
    paths
        The files; - is standard input.
    name
        The name of a single file; by default that in its path.
    media_type
        By default it follows from the name.
    data
        The content of the new revision: JSON, or @FILE. By default the document's present content.
    if_version
        Write only if the document is at this version.
    if_absent
        Write only if the document does not exist.
    idempotency_key
        A repeated command with the same key does not write again.
    refuse_growth
        Fail if a file grows meanwhile, as an unfinished copy does. With --no-refuse-growth, a live log is
        stored up to the size that it had at first.
    unsigned
        Write an unsigned revision although STELE_SIGN_AS is set. Signatures do not cover files.
    """
    if not paths:
        raise UsageError("give the files to attach")
    if name is not None and len(paths) > 1:
        raise UsageError("--name is for a single file")
    if STANDARD_INPUT in paths and (name is None or data == STANDARD_INPUT):
        raise UsageError("a file on standard input needs --name, and --data cannot come from there too")
    if os.environ.get("STELE_SIGN_AS") and not unsigned:
        raise UsageError(
            "STELE_SIGN_AS is set, but a signature does not cover files: give --unsigned to write a revision "
            "without a signature"
        )
    files = [
        AttachedFile(sys.stdin.buffer if each == STANDARD_INPUT else each, name, media_type) for each in paths
    ]
    document, recorded = None if data is None else read_data(data), context_of(context)
    with (
        session.open() as client,
        hinting_at_key(client, ledger, table, key),
        _progress("uploading") as progress,
    ):
        attached = client.ledger(ledger).attach_many(
            table,
            key,
            files,
            data=document,
            context=recorded,
            if_version=if_version,
            if_absent=if_absent,
            idempotency_key=idempotency_key,
            progress=progress,
            refuse_growth=refuse_growth,
        )
    session.printer().items(attached.attachments, COLUMNS)


@attachment_app.command(name="get")
def get_attachment(
    ledger: str,
    table: str,
    key: str,
    name: str,
    /,
    *,
    output: Annotated[
        InputArgument | None,
        Parameter(name=["--output", "-o"], help="File to write; - is standard output. By default NAME."),
    ] = None,
    receipt: Path | None = None,
    connection: Connection = CONNECTION,
) -> None:
    """Download a file. Nothing is written unless it has the size and SHA-256 of its manifest.

    With a policy or key, the manifest is proved.

    Parameters
    ----------
    name
        The file's name, for the current one of that name, or its id.
    receipt
        Also write a receipt to this file, as `stele attachment receipt` does.
    """
    if output is None and (Path(name).name != name or Path(name).exists()):
        raise UsageError(f"{name} already exists or is not a valid file name: give --output")
    check_output(receipt, "a receipt")
    target = sys.stdout.buffer if output == "-" else output or name
    with (
        connection.open(first_use=receipt is not None) as client,
        hinting_at_key(client, ledger, table, key),
        _progress("downloading") as progress,
    ):
        if receipt is not None:
            connection.trusted_key(client, ledger)
        reached = client.ledger(ledger)
        _check_download(reached, table, key, output or name)
        found = reached.download(table, key, name, target, progress=progress)
        if receipt is not None:
            text = reached.attachment_receipt(table, key, found)
            with output_file(str(receipt), "a receipt") as out:
                out.write(text)


def _check_download(ledger: BlockingLedger, table: str, key: str, file: str) -> None:
    """Like `check_output`, but a file of any kind may be replaced if the document has a copy of it."""
    try:
        check_output(file, "other")
    except InputError:
        copies = {each.sha256 for each in ledger.attachments(table, key, superseded=True)}
        with suppress(OSError), open(file, "rb") as former:
            if hashlib.file_digest(former, "sha256").hexdigest() in copies:
                return
        raise


@attachment_app.command(name="list")
def list_attachments(
    ledger: str, table: str, key: str, /, *, superseded: Flag = False, session: Session = SESSION
) -> None:
    """List the files of a document.

    With a policy or key, each listed file is proved. The proofs do not show that the list is complete.

    Parameters
    ----------
    superseded
        Also list files that a later one has replaced, or that are from before the key was created again.
    """
    with session.open() as client, hinting_at_key(client, ledger, table, key):
        found = client.ledger(ledger).attachments(
            table,
            key,
            superseded=superseded,
            warn=lambda text: complain(f"warning: {text}"),
            on_erased=lambda seq: complain(f"block {seq} has erased files of the document, not included"),
        )
    marks = ["superseded"] * superseded + ["uncertain"] * any(each.uncertain for each in found)
    session.printer().items(found, (*COLUMNS, *marks))
    if session.trusts and found:
        report_verified(session, session.format, ", but files may be missing")


@attachment_app.command(name="receipt")
def attachment_receipt(
    ledger: str, table: str, key: str, name: str, /, *, file: File = None, connection: Connection = CONNECTION
) -> None:
    """Get and check the receipt of a file, for `stele verify RECEIPT --attachment FILE`.

    Parameters
    ----------
    name
        The file's name, for the current one of that name, or its id.
    """
    with connection.open(first_use=True) as client, hinting_at_key(client, ledger, table, key):
        connection.trusted_key(client, ledger)
        text = client.ledger(ledger).attachment_receipt(table, key, name)
    with output_file(file, "a receipt") as out:
        out.write(text)


@contextmanager
def _progress(title: str) -> Iterator[OnProgress]:
    """Yield a progress callback. Its first call supplies the total size, and opens the progress bar."""
    bar: Meter | None = None
    with ExitStack() as stack:

        def update(done_bytes: int, total_bytes: int) -> None:
            nonlocal bar
            bar = bar or stack.enter_context(progress_bar(title, "KiB", total=total_bytes))
            bar.update(done_bytes >> 10, completed=done_bytes)

        yield update
