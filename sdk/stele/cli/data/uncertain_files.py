"""`stele attachment uncertain`: list attachments that may or may not be current after an erasure."""

from __future__ import annotations

from collections.abc import Iterator

from stele.cli.options.connection import SESSION, Session, Unverified
from stele.cli.terminal.output import item_of
from stele.client import BlockingLedger, NotFound
from stele.format.attachment import FileKeys
from stele.rules.system import ATTACHMENTS_TABLE
from stele.wire.query_time import LONGEST

COLUMNS = ("table", "key", "name", "version", "at", "id")

_ERASED_MANIFESTS = (
    f"SELECT VALUE k FROM history({ATTACHMENTS_TABLE}) AS h BY k "  # noqa: S608
    "WHERE k >= 'm.' AND k < 'm/' AND h.data IS MISSING"
)


def list_uncertain(ledger: str, /, *, unverified: Unverified = False, session: Session = SESSION) -> None:
    """List attached files that may or may not be current after an erasure.

    A newer file supersedes an older file of the same name. An erased file's name is unknown, so the files
    that it may have replaced count as superseded. Attach a listed file again if it is current. Needs the role
    reader on the whole ledger.
    """
    with session.open_unproved("a list of uncertain files", unverified=unverified) as client:
        session.printer().items(_uncertain(client.ledger(ledger)), COLUMNS)


def _uncertain(ledger: BlockingLedger) -> Iterator[dict[str, object]]:
    try:
        seq = ledger.table(ATTACHMENTS_TABLE).read_seq
    except NotFound as error:
        if error.slug != "table-unknown":
            raise
        return
    erased = map(FileKeys.of, ledger.rows(_ERASED_MANIFESTS, as_of_seq=seq, timeout_s=LONGEST))
    for owner in sorted({each.owner for each in erased if each is not None}):
        # Only a manifest that is not erased names the document.
        prefix = FileKeys(owner, "").manifest
        for manifest in ledger.scan(ATTACHMENTS_TABLE, prefix=prefix, limit=1, as_of_seq=seq):
            table, key = manifest.data["table"], manifest.data["key"]
            try:
                # A node that does not mark uncertain files refuses `as_of_seq`.
                files = ledger.attachments(table, key, superseded=True, as_of_seq=seq, verify=False)
            except NotFound:
                continue  # The document is erased, and its manifests are about to be.
            yield from ({"table": table, "key": key} | item_of(each) for each in files if each.uncertain)
