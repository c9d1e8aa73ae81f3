"""`bench large-ledger --payments`: what the upkeep of a ledger of small transactions costs as it ages."""
