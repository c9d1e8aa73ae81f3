"""`stele import`: verify a ledger's export file, and load it into a cluster."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from cyclopts import App

from stele.cli.definitions.ledgers import warn_of_single_import
from stele.cli.erasures.lists import advise_repeating
from stele.cli.options.connection import SESSION, InputArgument, Session
from stele.cli.options.encryption import IdentityFiles
from stele.cli.options.time_options import restore_point
from stele.cli.process.exits import complain
from stele.cli.proofs.verification import policy_of, verify_export_file, warn_of_weak_proof
from stele.cli.terminal.progress import TERMINAL
from stele.journal.importing import Until, import_export

import_app = App(name="import")
import_app.command(
    "stele.cli.journal.qldb_imports:import_qldb",
    name="qldb",
    help="Import a journal that Amazon QLDB exported.",
)


@import_app.default
def import_journal(
    file: InputArgument,
    /,
    *,
    until_seq: int | None = None,
    until_time: str | None = None,
    target_policy: Path | None = None,
    identity: IdentityFiles = (),
    session: Session = SESSION,
) -> None:
    """Import an export into another cluster.

    The ledger keeps its ids, times, hashes and receipts. The file is verified first, against --policy or
    --verifier-key if given, and the cluster verifies each block again. Repeat an interrupted import to resume
    it. --until-seq and --until-time restore the ledger as of a block or time, and append the later erasures
    of its contents. If the ledger has other blocks than seals after the imported ones, the exit code is 4.
    The export may lack later holds, so nothing in the ledger expires until stele retention resume.

    Parameters
    ----------
    file
        A file written by stele export; .gz is decompressed.
    until_seq
        The last block to import.
    until_time
        Import blocks committed up to the end of this time, such as 2026-12-22T18:00:00Z.
    target_policy
        A trust policy of the cluster that takes the import, for any of its ledgers. With it, the result is
        proved. Without it, a compromised node can import another journal unnoticed.
    """
    until = Until(until_seq, None if until_time is None else restore_point("--until-time", until_time))
    target = replace(session, policy=target_policy, verifier_key=None)
    target.trust()  # Refuse an unreadable policy before the long work.
    export = verify_export_file(file, policy_of(session, session.verifier_key), identity=identity)
    with target.open() as client:
        warn_of_single_import(client, export.report.name)
        imported = import_export(client, export, until, observer=TERMINAL)
    warn_of_weak_proof(target)
    if not imported.proved:
        complain("without --target-policy the result is not proved: one node is trusted")
    advise_repeating("the export", export.report.name)
    session.printer().item(imported)
