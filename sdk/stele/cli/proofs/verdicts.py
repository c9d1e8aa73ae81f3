"""Tell the reader of a verified answer what it was verified against."""

from __future__ import annotations

import sys

from stele.cli.options.connection import Connection
from stele.cli.process.exits import complain
from stele.client import Document
from stele.client.proofs.reads import note_of
from stele.format.wording import plural


def report_verified(connection: Connection, output: str, detail: str = "") -> None:
    """Print to stderr which policy or key verified the result, if the output format is "table"."""
    if output != "table":
        return
    if connection.policy is not None:
        trusted = f"the policy {connection.policy}"
    elif connection.verifier_key is not None:
        trusted = "the given verifier key"
    else:
        trusted = "the key that the server showed on first use"
    sys.stdout.flush()
    complain(f"verified against {trusted}{detail}")


def at_checkpoint(document: Document) -> str:
    """A suffix for the "verified against" message that names the checkpoint in the document's proof."""
    origin, size, _ = note_of(document.proof).split("\n", 2)
    return f", at the checkpoint of {origin} with {plural(int(size), 'block')}"
