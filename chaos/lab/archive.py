"""Reads how far a log archive has come."""

from __future__ import annotations

from pathlib import Path

from stele.backup.archive import Archive
from stele.backup.chains import Chain, read_chains
from stele.backup.repository import Repository


def chains_in(place: Path) -> list[Chain]:
    """Oldest first. Each gap begins another chain."""
    archive = Archive.find(Repository(str(place))) if place.exists() else None
    return read_chains(archive) if archive else []


def restorable_index(place: Path) -> int:
    """The last Raft entry of the newest chain; 0 until that chain has a base."""
    return next((each.end.last for each in chains_in(place)[-1:] if each.bases and each.end), 0)
