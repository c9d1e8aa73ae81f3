"""Holds without a salt, as stored data of early releases has them."""

from node.api.v1 import retention
from storage.commands import PlaceHold


def place_plain_holds(monkeypatch):
    """Make the nodes in this process place holds whose terms receipts show."""
    monkeypatch.setattr(retention, "PlaceHold", lambda *fields, terms_salt: PlaceHold(*fields))
