"""The database and its directory: RocksDB, its caches, and the files beside it."""
