"""Sources: client processes that record the changes of another database in a ledger."""
