"""Commands that show, export, import and move a ledger's journal."""
