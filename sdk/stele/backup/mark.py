"""The mark that tells a node that its database comes from a backup."""

RESTORE_MARK = "LOCK.expiry"
"""Name of the marker file in a restored database, which makes the cluster pause automatic erasure (expiry).

It is deleted once that pause is recorded. Like RocksDB's LOCK, it is left out of copies of the database.
"""
