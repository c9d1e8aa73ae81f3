"""Plan a source's start and find what prevents it, without changing anything."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from typing import NamedTuple

from msgspec.structs import replace
from psycopg2.extensions import connection as Connection

from stele.common.errors import UsageError
from stele.source import checks, publication, slots
from stele.source.catalogue import Catalogue, read_catalogue, scope_of
from stele.source.database import connect
from stele.source.errors import Gap, NotReady
from stele.source.identities import without_oids
from stele.source.options import Options, with_options
from stele.source.state import FORM, Settings, State, secret_check
from stele.source.survey import CatalogueState, survey
from stele.source.upgrade import upgraded


class Start(NamedTuple):
    """The plan for starting to mirror PostgreSQL tables into a ledger.

    `settings` has the user's options applied. `added` names the tables that the options newly add. `surveyed`
    has the settings updated to PostgreSQL's catalogue. `advice` has the SQL that must first be run to prepare
    the server, the role and the added tables.
    """

    catalogue: Catalogue
    settings: Settings
    surveyed: CatalogueState
    added: set[str]
    gaps: list[Gap]
    advice: list[str]
    warnings: Sequence[str] = ()


def slot_name(connection: Connection, ledger: str, state: State | None, given: str | None) -> str:
    """The slot that the ledger remembers, or else the given or the default one."""
    if state is None:
        return given or slots.default_slot(connection, ledger)
    if given not in (None, state.settings.slot):
        raise UsageError(f"the ledger follows the slot {state.settings.slot}: leave out --slot")
    return state.settings.slot


def planned_start(
    connection: Connection, options: Options, name: str, slot: slots.Slot | None, state: State | None
) -> Start:
    """Apply the options to the saved state, and check the server, the slot and the tables.

    The caller must read `slot` before `state`, because the slot advances after the ledger.
    """
    advice, gaps = checks.server_advice(connection, int(slot is None)), []
    if connection.server_version < checks.VERSION_MIN:
        raise NotReady(advice)
    first = Settings(
        name, "", 0, 0, form=FORM, on_drop="keep-protected", key_secret_check=secret_check(options.key_secret)
    )
    settings = state.settings if state else first
    if not advice:
        with closing(connect(options.dsn, replication=True)) as replication:
            server = slots.identify(replication)
        gaps = slots.gaps_of(state, server, slot, name)
        if state is not None and not server.has(settings):
            settings = without_oids(settings)
        settings = replace(
            settings, system_id=server.system_id, database_oid=server.database_oid, timeline=server.timeline
        )
    known = upgraded(connection, settings)
    settings, added, warnings = with_options(connection, known, options)
    if not (settings.tables or settings.schemas):
        raise UsageError("the ledger follows no table yet: run `stele source postgres` with --table")
    catalogue = read_catalogue(connection, scope_of(settings))
    if state is not None and state.lsn:
        gaps += publication.gaps_of(catalogue, known)
    surveyed = survey(catalogue, settings)
    return Start(
        catalogue,
        settings,
        surveyed,
        added,
        gaps,
        [*dict.fromkeys(advice + _lacking(catalogue, surveyed, added, state))],
        warnings,
    )


def _lacking(
    catalogue: Catalogue, surveyed: CatalogueState, added: set[str], state: State | None
) -> list[str]:
    """The SQL that the user must run before mirroring can start.

    A problem with one table blocks the other tables only if that table is newly `added`.
    """
    settings = surveyed.settings
    preparation = publication.preparation(catalogue, settings, settings.slot)
    may_prepare = {*preparation} <= {each.statement for each in surveyed.changes}
    troubles = {name: each.trouble for name, each in settings.tables.items() if each.trouble}
    if may_prepare and not added & troubles.keys() and (state or surveyed.tables or not troubles):
        return []
    # An owner who creates the publication must add all tables.
    is_for_all = bool(preparation) or not added & troubles.keys()
    lines = [
        line for name, each in troubles.items() if is_for_all or name in added for line in each.split("\n")
    ]
    return lines if may_prepare else [*preparation, *lines]
