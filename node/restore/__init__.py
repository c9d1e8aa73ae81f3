"""Restores a backup or an archive: its download, replay and checks."""
