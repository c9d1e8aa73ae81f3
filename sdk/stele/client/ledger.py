"""One ledger, with all its calls."""

from __future__ import annotations

from stele.client.changes import Changes
from stele.client.data_tools import DataTools
from stele.client.indexes import Indexes
from stele.client.journal import Journal
from stele.client.subjects import Subjects


class Ledger(Subjects, DataTools, Indexes, Journal, Changes):
    """One ledger: its documents, transactions, journal and changes.

    Made by Client.ledger(name).
    """
