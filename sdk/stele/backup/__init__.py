"""Backups of a node's database in a directory or an object store.

    files/<database>/<name>-<modified>    immutable files of RocksDB
    backups/<id>.json                     the manifest of a backup, with the SHA-256 of each file
    lineage/<id>.json                     which history of its cluster the backup belongs to
    archive/                              the log archive, with base backups of its own (archive.py)

An encrypted backup has `files/<database>/<name>-<modified>.<tag>.age` and `backups/<id>.age.json`. Version
0.2.0 does not know these names, so it never deletes them.

Backups share files, so each file is stored once. The manifest is written last, so an interrupted backup has
none.
"""
