"""`stele console`."""
