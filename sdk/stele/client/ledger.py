"""One ledger, with all its calls."""

from __future__ import annotations

from stele.client.approvals import Approvals
from stele.client.attachments import Attachments
from stele.client.changes import Changes
from stele.client.erasures import Erasures
from stele.client.indexes import Indexes
from stele.client.journal import Journal
from stele.client.queries import Queries
from stele.client.retention import Retentions


class Ledger(Queries, Indexes, Erasures, Retentions, Approvals, Journal, Changes, Attachments):
    """One ledger: its documents, transactions, journal and changes.

    Made by Client.ledger(name).
    """
