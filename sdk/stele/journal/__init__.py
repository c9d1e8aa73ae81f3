"""Export, verify and import whole journals, with a blocking client."""

from stele.journal.exporting import export_journal
from stele.journal.importing import ImportedLedger, Until, import_export
from stele.journal.verifying import VerifiedExport, verify_journal

__all__ = ["ImportedLedger", "Until", "VerifiedExport", "export_journal", "import_export", "verify_journal"]
