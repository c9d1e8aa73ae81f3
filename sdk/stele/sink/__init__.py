"""Follow a ledger into Delta Lake, Kafka or a webhook (docs/develop/sinks.md)."""
