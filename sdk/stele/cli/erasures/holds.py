"""`stele hold`: place, list and release legal holds, which prevent erasure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Any

from cyclopts import App, Parameter

from stele.cli.options.connection import CONNECTION, SESSION, Connection, File, Flag, Session, Unverified
from stele.cli.options.signing_keys import signing_key
from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.series import holds as series_holds
from stele.cli.series.option import OfSeries, hinting_at_series
from stele.cli.terminal.confirmation import is_agreed, read_shown
from stele.client import BlockingLedger, Hold
from stele.common.outputs import output_file
from stele.format.names import table_name
from stele.format.wording import plural
from stele.load.sources import read_exact

hold_app = App(name="hold", help="Holds, which keep contents until they are released.")

HOLD_COLUMNS = ("id", "table_id", "key", "prefix", "reason", "by", "release_quorum")
_NOTE_SIZE_BYTES_MAX = 64 << 10


@hold_app.command(name="create")
def create_hold(
    ledger: str,
    table: str,
    /,
    *,
    reason: str,
    key: str | None = None,
    prefix: str | None = None,
    release_key: Annotated[tuple[str, ...], Parameter(negative="")] = (),
    release_quorum: int | None = None,
    future: Flag = False,
    series: OfSeries = False,
    session: Session = SESSION,
) -> int:
    """Place a hold on a table, on one document, or on a key prefix.

    Parameters
    ----------
    table
        Its name or id. The id, such as payslips@2, also reaches a dropped table whose name is in use again.
    key
        A document's key, or the values of its primary key with commas between them.
    prefix
        The beginning of keys, or of such values.
    release_key
        Verifier key of a person whose signature the release needs. May be repeated. Without one, every
        administrator can release the hold, and so can anybody with a stolen administrator's token.
    release_quorum
        How many of them must sign; by default all.
    future
        Accept a key or prefix that has no contents yet. Without this flag, it is refused as misspelt.
    """
    terms: dict[str, Any] = {
        "reason": reason,
        "key": key,
        "prefix": prefix,
        "release_keys": list(release_key),
        "release_quorum": len(release_key) if release_quorum is None else release_quorum,
    }
    with session.open() as client:
        if series:
            return series_holds.create(client, ledger, table, terms, session.printer(), future=future)
        with hinting_at_series(client, ledger):
            hold = client.ledger(ledger).place_hold(
                table, **terms, future=future, warn=lambda text: complain(f"warning: {text}")
            )
    session.printer().item(hold)
    return Exit.OK


@hold_app.command(name="list")
def list_holds(
    ledger: str,
    table: str,
    /,
    *,
    series: OfSeries = False,
    unverified: Unverified = False,
    session: Session = SESSION,
) -> int:
    """List the legal holds on a table.

    A table id, such as cars@1, selects one table. A name selects all tables that have had that name.
    """
    name = table_name(table)
    with session.open_unproved("a list of holds", unverified=unverified) as client:
        if series:
            return series_holds.show(client, ledger, table, session.printer(), HOLD_COLUMNS)
        with hinting_at_series(client, ledger):
            holds = client.ledger(ledger).retention(name, verify=False).holds
    session.printer().items([each for each in holds if table in (name, each.table_id)], HOLD_COLUMNS)
    return Exit.OK


@hold_app.command(name="show")
def show_hold(ledger: str, table: str, hold: int, /, *, session: Session = SESSION) -> None:
    """Show a hold in full, with the keys that must sign its release.

    With a policy or key, it is proved.
    """
    with session.open() as client:
        shown = client.ledger(ledger).hold(table, hold)
    session.printer(signed=True).item(shown)


@hold_app.command(name="conceal")
def conceal_holds(ledger: str, table: str, /, *, session: Session = SESSION) -> None:
    """Hide the details of a table's older legal holds from its receipts.

    Holds placed by release 0.2.0 or earlier are readable in receipts. Each such hold gets a new id, then
    appears only as a hash, and stays in force throughout. Prints all holds of the table.
    """
    with session.open() as client:
        holds = client.ledger(ledger).conceal_holds(table)
    session.printer().items(holds, HOLD_COLUMNS)


@hold_app.command(name="sign")
def sign_release(
    ledger: str,
    table: str,
    hold: str,
    /,
    *,
    key_file: Path,
    name: str,
    yes: Flag = False,
    file: File = None,
    connection: Connection = CONNECTION,
) -> int:
    """Sign the release of a hold: shows the hold, and signs once you have confirmed.

    Parameters
    ----------
    hold
        Its id, or @FILE with the output of stele hold show -o json. The release of exactly this hold is then
        signed, without a question.
    key_file
        PEM file of an Ed25519 key, created if it does not exist, or the pkcs11: URI of a key in hardware.
    name
        Name of the key.
    yes
        Sign without showing and asking.
    """
    saved = read_shown(hold[1:], Hold, "hold", "stele hold show") if hold.startswith("@") else None
    if saved is None and not hold.isdecimal():
        raise UsageError(f"a hold is a number, or @FILE, not {hold!r}")
    key = signing_key(name, key_file)
    if not connection.trusts:
        complain(
            "warning: without --policy, a compromised node can obtain a signature that releases a hold of "
            "another ledger"
        )
    with connection.open() as client:
        reached = client.ledger(ledger)
        shown = saved or reached.hold(table, int(hold))
        if saved is None and not yes:
            lines = [
                *_review(shown, f"{ledger}, with the id {reached.info().id}"),
                *_expiry(reached, shown),
            ]
            if not is_agreed(
                lines,
                f"Sign the release of this hold as {name}?",
                otherwise="sign the output of stele hold show -o json, as @FILE, or give --yes to sign "
                "without reading",
            ):
                complain("nothing was signed")
                return Exit.ERROR
        note = reached.sign_release(table, shown, key)
    if key.verifier_key() not in shown.release_keys:
        complain(f"warning: the hold does not name this key, {key.verifier_key()}")
    with output_file(file, "a hold's release") as out:
        out.write(note.encode())
    return Exit.OK


def _review(hold: Hold, ledger: str) -> Iterator[str]:
    """Yield the lines that describe a legal hold to a person who is about to sign its release."""
    yield f"ledger  {ledger}"
    yield f"table   {hold.table_id}"
    yield f"hold    {hold.id}, on {_extent(hold)}"
    yield f"reason  {hold.reason}"
    yield f"by      {hold.by}"


def _extent(hold: Hold) -> str:
    if hold.key is not None:
        return f"document {hold.key!r}"
    return "the whole table" if hold.prefix is None else f"keys that begin with {hold.prefix!r}"


@hold_app.command(name="release")
def release_hold(
    ledger: str,
    table: str,
    hold: int,
    /,
    *,
    signed: Annotated[tuple[Path, ...], Parameter(negative="")] = (),
    yes: Flag = False,
    series: OfSeries = False,
    session: Session = SESSION,
) -> int:
    """Release a hold.

    Asks first if the table's retention then erases contents.

    Parameters
    ----------
    signed
        A file written by stele hold sign. May be repeated.
    yes
        Do not ask.
    """
    notes = [read_exact(str(path), _NOTE_SIZE_BYTES_MAX) for path in signed]
    if series:
        with session.open() as client:
            return series_holds.release(
                client, ledger, table, hold, notes, lambda found: yes or _is_release_agreed(found)
            )
    with session.open() as client, hinting_at_series(client, ledger):
        reached = client.ledger(ledger)
        if not yes and not _is_release_agreed([(reached, reached.hold(table, hold))]):
            return Exit.ERROR
        left = reached.release_hold(table, hold, notes).holds
    session.printer().items(left, HOLD_COLUMNS)
    return Exit.OK


def _is_release_agreed(holds: Sequence[tuple[BlockingLedger, Hold]]) -> bool:
    effects = [line for ledger, hold in holds for line in _expiry(ledger, hold)]
    if effects and not is_agreed(
        effects, "Release this hold?", otherwise=f"{effects[0]} Give --yes to release the hold"
    ):
        complain("the hold stays")
        return False
    return True


def _expiry(ledger: BlockingLedger, hold: Hold) -> Iterator[str]:
    """Yield a warning that releasing the hold lets old documents be erased, if the table has such expiry."""
    days = ledger.retention(hold.table_id, verify=ledger.verifies).erase_after_days
    if days is not None:
        yield (
            f"Hold {hold.id} covers {_extent(hold)}. Without a hold, documents that have not changed for "
            f"{plural(days, 'day')} lose their contents within minutes, permanently."
        )
