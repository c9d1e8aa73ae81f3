"""Whether the ledger keeps the documents of a table that the database has dropped."""

from __future__ import annotations

from contextlib import aclosing

import msgspec
from msgspec.structs import replace

from stele.client import Forbidden, Ledger
from stele.source.reasons import whole
from stele.source.state import FORM, SETTINGS, STATE_TABLE, Settings

_RELEASED = whole("schema", "the table was dropped, and --no-keep-dropped was given")


def with_choice(settings: Settings, keeps_dropped: bool | None) -> Settings:
    """Apply --keep-dropped or --no-keep-dropped to the settings.

    The latter also schedules a reconcile of the dropped tables whose documents were kept.
    """
    if keeps_dropped is None:
        return settings
    if keeps_dropped:
        return replace(settings, on_drop="keep")
    released = {
        name: replace(each, is_kept=False, is_removed=False, reason=_RELEASED)
        for name, each in settings.tables.items()
        if each.is_kept
    }
    return replace(settings, on_drop="delete", tables=settings.tables | released)


async def recalled(ledger: Ledger, settings: Settings) -> Settings:
    """Restore the settings about dropped tables, which release 0.4.0 omitted when it rewrote the settings.

    `on_drop` and `is_kept` are taken from the history of the settings document.
    """
    if settings.on_drop:
        return settings
    async with aclosing(ledger.history(STATE_TABLE, SETTINGS, verify=False)) as revisions:
        async for revision in revisions:
            if revision.data is None:
                continue
            earlier = msgspec.convert(revision.data, Settings, str_keys=True)
            if earlier.on_drop or earlier.form != FORM:
                kept = {
                    name: replace(each, is_kept=True)
                    for name, each in settings.tables.items()
                    if (then := earlier.tables.get(name)) and then.is_kept
                    if not each.oid and each.former_oids == then.former_oids
                }
                return replace(settings, on_drop=earlier.on_drop or "keep", tables=settings.tables | kept)
    return replace(settings, on_drop="keep-protected")


async def why_kept(ledger: Ledger, settings: Settings, name: str) -> str | None:
    """The reason to keep a dropped table's documents; None if there is no reason or no document."""
    if settings.on_drop == "delete" or _has_moved(settings, name):
        return None
    if not [each async for each in ledger.scan(name, limit=1)]:
        return None
    if settings.on_drop == "keep":
        return "--keep-dropped is in force"
    try:
        rules = await ledger.retention(name, verify=False)
    except Forbidden:
        return "the source lacks the permission `audit` to look for holds"
    return "it is under a hold or retention" if rules.holds or rules.keep_days else None


def _has_moved(settings: Settings, name: str) -> bool:
    """Whether another ledger table now follows the PostgreSQL table that `name` last followed."""
    return any(
        oid == each.oid or oid in each.shape.partitions
        for oid in settings.tables[name].former_oids[-1:]
        for each in settings.tables.values()
        if each.is_published and each.shape
    )
