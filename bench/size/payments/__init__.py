"""`bench size --payments`: what the upkeep of a ledger of small transactions costs as it ages."""
