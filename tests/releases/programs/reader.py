"""Verify the ledger of tests/cli/test_index_roots.py with the second release. Argument: a folder."""

import os
import sys

from stele.cli.main import run
from stele.client import BlockingClient

folder = sys.argv[1]
for command in (
    "document get bank postings a",
    "document history bank postings c",
    "index list bank postings --unverified",
    f"receipt get bank postings a -o {folder}/receipt.json",
    f"verify {folder}/receipt.json",
    "verify bank",
    f"export bank -o {folder}/export",
    f"verify --file {folder}/export",
    f"audit bank --copy {folder}/copy",
    f"audit bank --copy {folder}/copy",
    f"report create bank --begin 2026-01-01 --file {folder}/report",
):
    assert run(command.split()) == 0, command
with BlockingClient(os.environ["STELE_ENDPOINTS"]) as client:
    changes = client.ledger("bank").changes(from_seq=0)
    keys = (each.key for change in changes for each in change.revisions if each.table == "postings")
    assert [next(keys) for _ in range(5)] == list("abcde")
