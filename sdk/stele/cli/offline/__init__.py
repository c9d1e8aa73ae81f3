"""Verify the file of a receipt, for `stele verify` and `stele-verify`, without the client. See main.py."""
