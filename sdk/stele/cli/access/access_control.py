"""stele token …, stele grant …, stele whoami: access control."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from difflib import get_close_matches
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from stele.cli.options.connection import CONNECTION, SESSION, Connection, Session
from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.series import grants as series_grants
from stele.cli.series.option import OfSeries, hinting_at_series, series_hint
from stele.cli.terminal.output import item_of
from stele.client import BlockingClient, NotFound, SteleError
from stele.common.files import check_writable, token_in, write_private
from stele.period.names import list_name
from stele.wire.access import GrantInfo, Role

TOKEN_COLUMNS = ("id", "principal", "expires_at", "revoked")
GRANT_COLUMNS = ("principal", "role", "ledger", "table")
DAYS_MAX = 36_500

token_app = App(name="token", help="Make, list and revoke API tokens.")
grant_app = App(name="grant", help="Grant roles to principals, and revoke them.")

OnLedger = Annotated[str | None, Parameter(help="Only on this ledger; without it, on the whole cluster.")]
TokenFile = Annotated[
    Path | None,
    Parameter(
        name=["--output", "-o"],
        help="A file for the token, which only its owner can read. By default standard output.",
    ),
]
OnTable = Annotated[str | None, Parameter(help="Only on this table of the ledger: its stored name or id.")]


@token_app.command(name="create")
def create_token(
    principal: str, /, *, days: int = 90, file: TokenFile = None, connection: Connection = CONNECTION
) -> None:
    """Create an API token and print it once. The cluster stores only its hash.

    Parameters
    ----------
    principal
        The token's owner: a person or a program. It needs no account.
    days
        Days until it expires.
    """
    if not 1 <= days <= DAYS_MAX:
        raise UsageError(f"--days: must be 1 to {DAYS_MAX}, got {days}")
    try:
        replaced = None if file is None else token_in(file)
    except FileExistsError as error:
        raise UsageError(f"--output: {error}") from error
    if file is not None:
        check_writable(file)
    with connection.open() as client:
        for each in client.tokens() if replaced else ():
            if each.id == replaced and each.principal != principal and not each.revoked:
                raise UsageError(f"--output: {file} has a token of {each.principal}: give another file")
            if each.id == replaced and not each.revoked:
                complain(f"warning: the former token of {file} is not revoked: stele token revoke {each.id}")
        expires_at = datetime.now(UTC) + timedelta(days=days)
        token = client.create_token(principal, expires_at)
        # At once, because the token would be lost if a later request failed.
        if file is None:
            sys.stdout.write(f"{token}\n")
        else:
            write_private(file, f"{token}\n".encode())
        complain(f"the token of {principal} expires at {expires_at:%Y-%m-%d %H:%M} UTC")
        if not any(grant.principal == principal for grant in client.grants()):
            complain(f"{principal} has no role yet: stele grant add {principal} reader --ledger LEDGER")


@token_app.command(name="aws")
def show_aws_key(*, connection: Connection = CONNECTION) -> None:
    """Show the API token as an access key for Amazon's SDKs.

    The format suits shells and env files.
    """
    with connection.open() as client:
        key = client.aws_key()
    sys.stdout.write(
        f"AWS_ACCESS_KEY_ID={key.access_key_id}\nAWS_SECRET_ACCESS_KEY={key.secret_access_key}\n"
    )


@token_app.command(name="list")
def list_tokens(*, session: Session = SESSION) -> None:
    """List all API tokens by id, including expired and revoked ones."""
    with session.open() as client:
        session.printer().items(client.tokens(), TOKEN_COLUMNS)


@token_app.command(name="revoke")
def revoke_token(token: str, /, *, session: Session = SESSION) -> None:
    """Revoke an API token immediately and permanently.

    Parameters
    ----------
    token
        Its id: the 16 digits after "stele_".
    """
    with session.open() as client:
        session.printer().item(client.revoke_token(token))


@grant_app.command(name="add")
def add_grant(
    principal: str,
    role: Role,
    /,
    *,
    ledger: OnLedger = None,
    table: OnTable = None,
    series: OfSeries = False,
    session: Session = SESSION,
) -> int:
    """Grant a role to a principal. Warns of names that the cluster does not know.

    Parameters
    ----------
    principal
        The owner of API tokens or certificates, or user:NAME or group:NAME of the sign-in provider.
    """
    with session.open() as client:
        if series:
            grants, code = series_grants.add(
                client, series_grants.series_named(ledger), principal, role, table
            )
            session.printer().items(grants, GRANT_COLUMNS)
        else:
            grants, code = [client.add_grant(principal, role, ledger=ledger, table=table)], Exit.OK
            session.printer().item(grants[0])
        try:
            warnings = [
                _unknown_principal(client, grants),
                *(_unknown_scope(client, each) for each in grants),
            ]
        except SteleError as error:
            warnings = [f"its names could not be checked: {error}"]
    for warning in filter(None, warnings):
        complain(f"warning: the role is granted, but {warning}")
    return code


def _unknown_principal(client: BlockingClient, grants: list[GrantInfo]) -> str | None:
    name = grants[0].principal
    known = {each.principal for each in client.tokens()}
    known |= {each.principal for each in client.grants() if each not in grants}
    if name in known:
        return None
    nearest = _nearest(name, known)
    if ":" in name:  # Only the provider knows its people and groups.
        return f"{name} had no role before{nearest}" if nearest else None
    return f"{name} has no API token{nearest or '; people and groups are user:NAME and group:NAME'}"


def _unknown_scope(client: BlockingClient, grant: GrantInfo) -> str | None:
    if grant.ledger is None:
        return None
    try:
        tables = [each.name for each in client.ledger(grant.ledger).tables()]
    except NotFound:
        ledgers = [each.name for each in client.ledgers()]
        return (
            series_hint(client, grant.ledger)
            or f"there is no ledger {grant.ledger}{_nearest(grant.ledger, ledgers)}"
        )
    if grant.table is None or grant.table in tables:
        return None
    return f"{grant.ledger} has no table {grant.table}{_nearest(grant.table, tables)}"


def _nearest(name: str, known: Collection[str]) -> str:
    """The hint "; did you mean NAME?" for the most similar known name; empty if there is none."""
    # The prefix of people and groups would make all of them similar.
    by_text = {each.split(":", 1)[-1].casefold(): each for each in sorted(known)}
    near = get_close_matches(name.split(":", 1)[-1].casefold(), by_text, 1, 0.75)
    return "".join(f"; did you mean {shlex.quote(by_text[each])}?" for each in near)


@grant_app.command(name="remove")
def remove_grant(
    principal: str,
    role: Role,
    /,
    *,
    ledger: OnLedger = None,
    table: OnTable = None,
    series: OfSeries = False,
    connection: Connection = CONNECTION,
) -> None:
    """Revoke a role, on exactly the scope it was granted on."""
    with connection.open() as client:
        if series:
            series_grants.remove(client, series_grants.series_named(ledger), principal, role, table)
            return
        with hinting_at_series(client, ledger or ""):
            client.remove_grant(principal, role, ledger=ledger, table=table)
        try:
            series_grants.warn_of_other_periods(client, ledger, principal, role)
        except SteleError as error:
            complain(f"warning: the role is revoked, but other periods could not be checked: {error}")


@grant_app.command(name="list")
def list_grants(*, ledger: OnLedger = None, series: OfSeries = False, session: Session = SESSION) -> None:
    """List the roles of all principals."""
    with session.open() as client:
        grants = client.grants()
        if series:
            name = series_grants.series_named(ledger)
            client.ledger(list_name(name)).info()  # A mistyped name must not give an empty list.
            grants = [each for each in grants if series_grants.series_of(each.ledger) == name]
        elif ledger is not None:
            grants = [each for each in grants if each.ledger == ledger]
            if hint := series_hint(client, ledger):
                complain(hint)
    session.printer().items(grants, GRANT_COLUMNS)


def whoami(*, session: Session = SESSION) -> None:
    """Show the principal of the token, its groups and its roles."""
    with session.open() as client:
        found = client.whoami()
    if not found.access_control:
        complain("the cluster has no access control: everybody may do everything")
    if found.warning:
        complain(found.warning)
    if session.format == "table":
        groups = {"groups": ", ".join(found.groups)} if found.groups else {}
        session.printer().item({"principal": found.principal, **groups})
        session.printer().items(found.grants, GRANT_COLUMNS[1:])
    else:
        session.printer().item(item_of(found))
