"""Commands that connect a ledger to other systems: sinks, sources and gateways."""
