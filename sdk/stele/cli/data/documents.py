"""`stele document`: write, read, list and delete documents, and show their history."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Iterable
from itertools import chain, islice
from typing import Annotated

import msgspec
from cyclopts import App, Parameter

from stele.cli.connectors.source_time import NOW, SourceMoment
from stele.cli.data.key_hints import hinting_at_key, key_hint
from stele.cli.data.queries import report_erased_count, showing_warnings, value_of
from stele.cli.data.reverts import revert
from stele.cli.data.verified_writes import UNPROVED, Proving
from stele.cli.options.connection import SESSION, Flag, InputArgument, Session, Unverified
from stele.cli.options.context import Context, assignments, context_of
from stele.cli.options.signing_keys import AUTHOR, Author
from stele.cli.process.exits import UsageError, complain
from stele.cli.proofs.verdicts import at_checkpoint, report_verified
from stele.cli.terminal.output import Printer, item_of
from stele.client import Revision
from stele.client.queries.changes import quoted
from stele.load.sources import STANDARD_INPUT, read_whole

REVISION_COLUMNS = (
    "version",
    "op",
    "seq",
    "at",
    "tx",
    "data",
    "erased",
    "principal",
    "context",
    "context_erased",
)
DOCUMENT_COLUMNS = ("key", "version", "seq", "at", "data")

Repeated = Annotated[tuple[str, ...], Parameter(negative="")]

document_app = App(name="document", help="Write and read documents.")
document_app.command(revert)


@document_app.command
def put(
    ledger: str,
    table: str,
    key: str,
    data: InputArgument | None = None,
    /,
    *,
    if_version: int | None = None,
    if_absent: Flag = False,
    idempotency_key: str | None = None,
    proving: Proving = UNPROVED,
    context: Context = (),
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> None:
    """Write the next revision of a document.

    Parameters
    ----------
    data
        The document, a JSON object: the text itself, @FILE, or - for standard input.
    if_version
        Write only if the document is at this version.
    if_absent
        Write only if the document does not exist.
    idempotency_key
        A repeated write with the same key does not write again.
    """
    document = read_data(data)
    signer = author.key()
    with proving.client(session, ledger) as client, hinting_at_key(client, ledger, table, key):
        written = (
            client.ledger(ledger, signer=signer)
            .with_context(context_of(context))
            .put(
                table,
                key,
                document,
                if_version=if_version,
                if_absent=if_absent,
                idempotency_key=idempotency_key,
                verify=proving.is_wanted,
            )
        )
    session.printer().item(written)
    proving.report(session, written)


@document_app.command
def update(
    ledger: str,
    table: str,
    key: str,
    /,
    *,
    add: Repeated = (),
    set: Repeated = (),
    remove: Repeated = (),
    if_version: int | None = None,
    idempotency_key: str | None = None,
    proving: Proving = UNPROVED,
    context: Context = (),
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> None:
    """Change some fields of a document, without conflicts, and print the result.

    Parameters
    ----------
    add
        A field and an amount, such as balance=-10.00. May be repeated, like the next two.
    set
        A field and its value, which is JSON or else a text, such as address.city=Bern.
    remove
        A field.
    if_version
        Write only if the document is at this version.
    idempotency_key
        A repeated write with the same key does not write again.
    """
    amounts = assignments("--add", add)
    values = {field: value_of(text) for field, text in assignments("--set", set).items()}
    with proving.client(session, ledger) as client, hinting_at_key(client, ledger, table, key):
        updated = (
            client.ledger(ledger, signer=author.key())
            .with_context(context_of(context))
            .update(
                table,
                key,
                add=amounts,
                set=values,
                remove=remove,
                if_version=if_version,
                idempotency_key=idempotency_key,
                verify=proving.is_wanted,
            )
        )
    session.printer().item(msgspec.structs.replace(updated, types=None))
    proving.report(session, updated)


@document_app.command
def add(
    ledger: str,
    table: str,
    data: InputArgument | None = None,
    /,
    *,
    idempotency_key: str | None = None,
    proving: Proving = UNPROVED,
    context: Context = (),
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> None:
    """Write a document under a generated key.

    Parameters
    ----------
    data
        The document, a JSON object: the text itself, @FILE, or - for standard input.
    """
    document = read_data(data)
    signer = author.key()
    with proving.client(session, ledger) as client:
        written = (
            client.ledger(ledger, signer=signer)
            .with_context(context_of(context))
            .add(table, document, idempotency_key=idempotency_key, verify=proving.is_wanted)
        )
    session.printer().item(written)
    proving.report(session, written)


@document_app.command
def get(
    ledger: str,
    table: str,
    key: str,
    /,
    *,
    version: int | None = None,
    moment: SourceMoment = NOW,
    proof: Flag = False,
    session: Session = SESSION,
) -> None:
    """Read a document: the current revision, a version, or as of a block or time.

    With --verifier-key or --proof, the answer is verified before it is shown.

    Parameters
    ----------
    version
        This version, counted from 0.
    proof
        Verify the answer. Without a key, trust the server's key on first use. The output includes the proof,
        except as a table on a terminal.
    """
    with session.open(first_use=proof) as client, hinting_at_key(client, ledger, table, key):
        if proof:
            session.trusted_key(client, ledger)
        found = client.ledger(ledger)
        with showing_warnings():
            past = moment.resolved(found, [quoted(table)]).options()
        document = found.get(table, key, version=version, verify=True if proof else None, **past)
    item = item_of(document)
    printer = session.printer()
    if not proof or printer.is_narrow:
        item.pop("proof", None)
    printer.item(item)
    if proof or session.trusts:
        report_verified(session, session.format, at_checkpoint(document))


@document_app.command
def delete(
    ledger: str,
    table: str,
    key: str,
    /,
    *,
    if_version: int | None = None,
    idempotency_key: str | None = None,
    proving: Proving = UNPROVED,
    context: Context = (),
    author: Author = AUTHOR,
    session: Session = SESSION,
) -> None:
    """Delete a document. Its history stays readable.

    Parameters
    ----------
    if_version
        Delete only if the document is at this version.
    """
    signer = author.key()
    with proving.client(session, ledger) as client, hinting_at_key(client, ledger, table, key):
        written = (
            client.ledger(ledger, signer=signer)
            .with_context(context_of(context))
            .delete(
                table, key, if_version=if_version, idempotency_key=idempotency_key, verify=proving.is_wanted
            )
        )
    session.printer().item(written)
    proving.report(session, written)


@document_app.command
def history(
    ledger: str,
    table: str,
    key: str,
    /,
    *,
    limit: int | None = None,
    session: Session = SESSION,
) -> None:
    """Show the revisions of a document, newest first. Works for deleted documents too.

    Parameters
    ----------
    table
        Its name or id. The id, such as cars@2, also reaches a dropped table whose name is in use again.
    limit
        Maximum number of revisions.
    """
    with session.open() as client, hinting_at_key(client, ledger, table, key):
        print_history(session.printer(), client.ledger(ledger).history(table, key, limit=limit))
    if session.trusts and (limit is None or limit > 0):
        report_verified(session, session.format)


def print_history(printer: Printer, revisions: Iterable[Revision]) -> None:
    if printer.is_narrow:
        printer.items(map(_in_brief, revisions), ("version", "seq", "at", "by", "data"))
    else:
        printer.items(revisions, REVISION_COLUMNS)


def _in_brief(revision: Revision) -> dict[str, object]:
    why = "" if revision.context is None else msgspec.json.encode(revision.context).decode()
    if revision.context_erased is not None:
        why = f"(context erased in block {revision.context_erased})"
    absent = "(deleted)" if revision.op == "delete" else f"(erased in block {revision.erased})"
    return item_of(revision) | {
        "by": f"{revision.principal or '-'} {why}".strip(),
        "data": absent if revision.data is None else revision.data,
    }


@document_app.command(name="list")
def list_documents(
    ledger: str,
    table: str,
    /,
    *,
    prefix: str = "",
    after: str | None = None,
    limit: int | None = None,
    moment: SourceMoment = NOW,
    unverified: Unverified = False,
    session: Session = SESSION,
) -> None:
    """List the documents of a table in key order, all as of one block.

    Standard error says how many documents of the table are erased.

    Parameters
    ----------
    prefix
        Only keys with this prefix.
    after
        Start after this key.
    limit
        Maximum number of documents.
    """
    with session.open_unproved("a list of documents", unverified=unverified) as client:
        counts = deque([0], maxlen=1)
        found = client.ledger(ledger)
        with showing_warnings():
            past = moment.resolved(found, [quoted(table)]).options()
        documents = found.scan(
            table, prefix=prefix, after=after, limit=limit, on_erased=counts.append, **past
        )
        first = list(islice(documents, 1))
        session.printer().items(chain(first, documents), DOCUMENT_COLUMNS)
        if not first and prefix and (hint := key_hint(client, ledger, table, prefix, is_prefix=True)):
            complain(hint)
        report_erased_count(counts[0])


def read_data(argument: str | None) -> msgspec.Raw:
    """A document's JSON text from an argument.

    It is the text itself, @file, or "-" for standard input. Without an argument, reads standard input unless
    it is a terminal. The text is not checked: the server does that.
    """
    if argument is None:
        if sys.stdin is None or sys.stdin.isatty():
            raise UsageError("give the document as JSON, as @file, or on standard input")
        argument = STANDARD_INPUT
    if argument != STANDARD_INPUT and not argument.startswith("@"):
        return msgspec.Raw(argument.encode("utf-8", "surrogateescape"))
    return msgspec.Raw(read_whole(argument.removeprefix("@")))
