"""Wait for the background work of nodes, as long as it makes progress. `ledger` is a BlockingLedger.

These waits fail after a minute without progress, as do `Members.until_caught_up` and `eventually` with
`progress`. The test's own time limit still applies.
"""

from tests.waiting import eventually


def until_built(ledger, table):
    """Wait until all indexes of a table are ready."""
    eventually(
        lambda: all(each.state == "ready" for each in ledger.indexes(table)),
        f"the indexes of {table} are built",
        progress=lambda: ledger.indexes(table),
    )


def until_erased(ledger, seq):
    """Wait until no replica has the contents that block `seq` has erased."""
    eventually(
        lambda: ledger.erasure(seq).complete,
        f"the erasure in block {seq} is complete",
        progress=lambda: [each.waiting_for for each in ledger.erasure(seq).replicas],
    )
