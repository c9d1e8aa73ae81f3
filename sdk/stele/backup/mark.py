"""The mark that tells a node that its database comes from a backup."""

RESTORE_MARK = "LOCK.expiry"
"""An empty file among those of a restored database. It is deleted once the pause of expiry is recorded.

Like RocksDB's LOCK, it is no part of a copy of the database.
"""
