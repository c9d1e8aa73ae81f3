"""`stele drill`: forge or damage a sample ledger, and show what detects it."""
