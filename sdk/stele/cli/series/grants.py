"""`stele grant … --series`: grant or revoke a role on every ledger of a series. New ledgers inherit it."""

from __future__ import annotations

import re

from stele.cli.process.exits import Exit, UsageError, complain
from stele.cli.series.option import Periods
from stele.client import BlockingClient, NotFound
from stele.format.names import as_stored, is_table_id, table_name
from stele.period.names import LIST_SUFFIX, RECORDS_TABLE, list_name, periods_among
from stele.wire.access import GrantInfo, Role


def series_named(ledger: str | None) -> str:
    if ledger is None:
        raise UsageError("--series needs --ledger with the name of the series")
    return ledger


def series_of(ledger: str | None) -> str | None:
    """The series name in a ledger name, or None: "audit" for "audit-2027-02" and for "audit-periods"."""
    found = re.fullmatch(rf"(.+?)(-[0-9]{{4}}(-[0-9]{{2}}){{0,2}}|{LIST_SUFFIX})", ledger or "")
    return found[1] if found else None


def add(
    client: BlockingClient, name: str, principal: str, role: Role, table: str | None
) -> tuple[list[GrantInfo], Exit]:
    """Grant a role on each ledger of series `name`, and read access to the series' list of ledgers."""
    periods = Periods(client, name)
    if table and is_table_id(table):  # Each period has another id.
        table = as_stored(table)
    # The newest period comes first, because it has the latest labels, for which a name may be refused.
    newest_first = sorted(periods.names, reverse=True)
    grants = [client.add_grant(principal, role, ledger=each, table=table) for each in newest_first][::-1]
    # A rotation may have copied the grants to a period that is not in the list yet.
    for info in periods_among(name, client.ledgers()):
        if info.name > max(periods.series.periods):
            grants.append(client.add_grant(principal, role, ledger=info.name, table=table))
    if role == "auditor":
        grants.append(client.add_grant(principal, role, ledger=list_name(name)))
    grants.append(client.add_grant(principal, "reader", ledger=list_name(name), table=RECORDS_TABLE))
    return grants, periods.finish()


def remove(client: BlockingClient, name: str, principal: str, role: Role, table: str | None) -> None:
    """Revoke a role on each ledger of a series.

    If the principal has no role left on those ledgers, also revoke its read access to the ledger that lists
    them, NAME-periods.
    """
    removed, stored = 0, table and table_name(table)
    for _ in range(2):  # The second pass finds what a rotation has copied during the first.
        own = [
            each for each in client.grants() if each.principal == principal and series_of(each.ledger) == name
        ]
        on_periods = [each for each in own if each.ledger != list_name(name)]
        found = [each for each in on_periods if (each.role, each.table) == (role, stored)]
        roles_left = {each.role for each in on_periods if each not in found}
        unneeded = [] if roles_left else [GrantInfo(principal, "reader", list_name(name), RECORDS_TABLE)]
        if role == "auditor" and role not in roles_left:
            unneeded.append(GrantInfo(principal, role, list_name(name)))
        found += [each for each in own if each in unneeded]
        for each in sorted(found, key=lambda each: each.ledger or "", reverse=True):
            scope = as_stored(table) if table and is_table_id(table) and each.table == stored else each.table
            client.remove_grant(principal, each.role, ledger=each.ledger, table=scope)
        removed += len(found)
    if not removed:
        raise NotFound(f"{principal} is not {role} with this scope on any period of {name}")


def warn_of_other_periods(client: BlockingClient, ledger: str | None, principal: str, role: Role) -> None:
    name = series_of(ledger)
    if name is None or list_name(name) not in {info.name for info in client.ledgers()}:
        return
    own = {each.ledger for each in client.grants() if (each.principal, each.role) == (principal, role)}
    if others := sorted(each for each in own - {list_name(name)} if each and series_of(each) == name):
        complain(
            f"warning: {principal} is still {role} on {', '.join(others)}: give --ledger {name} --series"
        )
