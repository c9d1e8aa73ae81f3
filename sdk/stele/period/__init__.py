"""Series of ledgers by day, month or year, and the permanent ledger that records their ends.

That ledger is the series' list. The package keeps these invariants:

1. The list decides. Each run compares every remaining period with it, and applies the difference (`plan`).
   A run keeps no other state, so it may be killed, repeated or overtaken at any request.
2. Settings only become stronger, and a run never weakens what somebody has set on one period.
3. A period opens only once it is recorded and protected. Its predecessor closes after that.
4. A change of rules restarts the cluster's clock for deleting a ledger. So a run writes only differences,
   and gives no retention to a period that has outlived it.
5. A period is verified, exported, recorded as deleted, and deleted, in this order. None of these steps
   depends on the beginning of another period.
6. An export is removed only if its blocks are a prefix of the recorded export.
7. The last release accepts every record, and deletes nothing sooner for ignoring a field.
"""
