"""Export, verify, import and move whole journals, with a blocking client."""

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
