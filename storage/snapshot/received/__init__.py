"""Receives and checks the snapshot of another node; start at `receiver.py`.

A follower with data builds its new database from these rows:

- Blocks, tiles, seals, revisions and erasures that it has come from its own database. Only a missed erasure
  changes a revision.
- The same rows of missed blocks come from the snapshot, by the keys that each block implies.
- Current rows, transaction ids, counts of erased contents and the state map are computed from the missed
  blocks.
- Entries and tree nodes of indexes that were ready are computed from the documents that have changed.
- Checkpoints, cosignatures, contradictions and saved scans come from its own database.
- All other rows come from the snapshot, by a comparison of both databases.

The cost follows the missed blocks, with these exceptions:

- A ledger is checked whole if the follower lacks it, or had not finished importing its blocks.
- An index is checked against its whole table if it was not ready on the follower, or has been built again
  since. The same holds for a provable index that had no sealed root, or whose table has a new declaration.
- The rows of idempotency keys and bulk streams are compared in full, because their changes do not all follow
  from blocks.
"""
