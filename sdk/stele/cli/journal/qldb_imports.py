"""`stele import qldb`: load a journal export of Amazon QLDB into a ledger."""

from __future__ import annotations

import msgspec

from stele.common.extras import install_advice

try:
    from stele.qldb.errors import QldbFormatError
    from stele.qldb.importing import QldbExport
except ModuleNotFoundError as error:
    raise SystemExit(f"stele: the package {error.name} is missing: {install_advice('qldb')}") from error

from stele.cli.options.connection import SESSION, Flag, Session
from stele.cli.process.exits import InputError
from stele.cli.proofs.verification import warn_of_weak_proof
from stele.cli.terminal.progress import TERMINAL


def import_qldb(
    place: str,
    /,
    *,
    ledger: str | None = None,
    digests: list[str] | None = None,
    partial: Flag = False,
    json: Flag = False,
    check_only: Flag = False,
    session: Session = SESSION,
) -> None:
    """Import a journal exported by Amazon QLDB.

    Documents keep their ids, versions, times and blocks. Every hash is recomputed, and compared with the
    digests that you kept. The import ends at the first mismatch, with file, block and member in the message
    (exit code 6). Repeat an interrupted import to resume it. Blocks that the ledger has already are compared
    with the export (exit code 4 if they differ). With a policy or key, the command then proves the import.

    Parameters
    ----------
    place
        The folder with the files of the export, or of several exports of one journal: a directory, or a URL
        such as s3://bucket/prefix.
    ledger
        The new ledger's name; by default as in QLDB.
    digests
        A file with a digest that you kept, as returned by GetDigest or saved by the console; or a directory
        of such files. Either may be a URL, as for the export. May be repeated. Without one, a rewritten
        journal cannot be detected.
    partial
        Import an export without its first or last blocks, without its last manifest, or with blocks that lack
        revisions or contents. What is missing cannot be added later, and versions count from the first
        revision in the export.
    json
        Accept an export in JSON. It has lost types, and documents with types that cannot be restored are not
        verified.
    check_only
        Check the export without importing it.
    """
    try:
        export = QldbExport(place, digests or (), partial=partial, json=json, observer=TERMINAL)
        if check_only:
            result = export.check()
        else:
            with session.open() as client:
                result = export.import_into(client, ledger)
    except QldbFormatError as error:
        raise InputError(str(error)) from error
    imported = {} if result.imported is None else msgspec.structs.asdict(result.imported)
    if imported.get("proved"):
        warn_of_weak_proof(session)
    session.printer().item({**imported, **msgspec.structs.asdict(result.report), "notes": result.notes})
