"""`stele source compare`: compare PostgreSQL tables with their mirrored copies in a ledger."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from stele.cli.connectors.key_secret import read_key_secret
from stele.cli.options.connection import SESSION, Session
from stele.cli.process.exits import Exit, complain
from stele.cli.process.running import needing_extra
from stele.cli.terminal.output import escaped
from stele.client import TrustPolicy

if TYPE_CHECKING:
    from stele.source.compare import Comparison

_EXITS = {
    "differs": Exit.VERIFICATION_FAILED,
    "gap": Exit.GAP,
    "incomplete": Exit.UNAVAILABLE,
    "equal": Exit.OK,
}


def compare_database(
    ledger: str,
    dsn: str,
    /,
    *,
    wait_s: Annotated[float, Parameter(validator=Number(gte=0, lte=86_400))] = 60.0,
    key_secret_file: Annotated[Path | None, Parameter(env_var="STELE_SOURCE_KEY_SECRET_FILE")] = None,
    metrics_file: Annotated[Path | None, Parameter(env_var="STELE_COMPARE_METRICS_FILE")] = None,
    session: Session = SESSION,
) -> Exit:
    """Compare the database with the verified journal.

    Ends with exit code 6 if rows differ, 9 if the ledger may have missed changes (a gap), and 5 if a recorded
    table could not be compared.

    Parameters
    ----------
    dsn
        As for `stele source postgres`.
    wait_s
        Seconds to wait for the source to catch up.
    key_secret_file
        The --key-secret-file given to `stele source postgres`, if any.
    metrics_file
        Write the result, or a failure, to this file for node_exporter's textfile collector.
    """
    with needing_extra("postgres"):
        from stele.runner.last_comparison import LastComparison
        from stele.source.compare import compare

    async def compared() -> Comparison:
        secret = read_key_secret(key_secret_file)
        if not session.trusts:
            complain("without --policy or --verifier-key, the first key that the server shows is trusted")
        trust = session.trust() or TrustPolicy.on_first_use()
        async with session.open_async(trust, session.memory()) as client:
            return await compare(client.ledger(ledger), dsn, key_secret=secret, wait_s=wait_s)

    last, result = metrics_file and LastComparison(metrics_file, ledger), "failed"
    try:
        found = asyncio.run(compared())
        result = _result_of(found)
        _show(found, session)
    finally:
        if last:
            last.record(result)
    return _EXITS[result]


def _result_of(found: Comparison) -> str:
    if found.examples:
        return "differs"
    if found.gap is not None:
        return "gap"
    return "incomplete" if found.not_compared else "equal"


def _show(found: Comparison, session: Session) -> None:
    if found.gap is not None:
        complain(escaped(f"GAP: {found.gap}"))
    for kind, tables in (("not followed", found.not_followed), ("not compared", found.not_compared)):
        for table, why in tables.items():
            complain(escaped(f"{kind}: {table}: {' '.join(why.splitlines())}"))
    for kind, table, key, *_ in found.examples:
        complain(f"{kind}: {table}, row {key!r}")
    summary = {"result": _result_of(found), "seq": found.seq, "lsn": found.lsn, "rows": found.rows}
    details = {
        "gap": found.gap,
        "differences": [{"kind": each.kind, "table": each.table, "key": each.key} for each in found.examples],
        "not_followed": found.not_followed,
        "not_compared": found.not_compared,
    }
    session.printer().item({**summary, **found.counts, **(details if session.format == "json" else {})})
