"""Schema changes of every protocol, as steps of a transaction, and the counters of serial columns."""
