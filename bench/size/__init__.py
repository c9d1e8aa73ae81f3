"""How the costs grow with a ledger."""
