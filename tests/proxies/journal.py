"""The journal, read directly from the nodes."""

from contextlib import aclosing

from stele.client import Change, Ledger


async def commits_of(ledger: Ledger, *tables: str) -> list[Change]:
    """All transactions so far that have written to one of the tables."""
    size, commits = (await ledger.info()).size, []
    async with aclosing(ledger.changes(from_seq=0)) as changes:
        async for change in changes:
            if any(revision.table in tables for revision in change.revisions):
                commits.append(change)
            if change.seq == size - 1:
                break
    return commits
