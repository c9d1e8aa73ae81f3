"""`stele cluster` and `stele top`."""
