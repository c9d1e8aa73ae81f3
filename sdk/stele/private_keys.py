"""Moved to `stele.key_files.private_keys`."""

from stele.format.deprecation import moved

moved(__name__, "stele.key_files.private_keys")
