"""Export, verify, import and move whole journals, with a blocking client."""

from typing import TYPE_CHECKING

from stele.format.lazy import export_lazily

if TYPE_CHECKING:
    from stele.journal.exporting import export_journal
    from stele.journal.importing import ImportedLedger, Until, import_export
    from stele.journal.moving import MovedLedger, abort_move, move_ledger
    from stele.journal.verifying import VerifiedExport, verify_journal

__all__ = [
    "ImportedLedger",
    "MovedLedger",
    "abort_move",
    "move_ledger",
    "Until",
    "VerifiedExport",
    "export_journal",
    "import_export",
    "verify_journal",
]

export_lazily(
    __name__,
    exporting=["export_journal"],
    importing=["ImportedLedger", "Until", "import_export"],
    moving=["MovedLedger", "abort_move", "move_ledger"],
    verifying=["VerifiedExport", "verify_journal"],
)
