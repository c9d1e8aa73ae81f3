"""Sources: client processes that record another database's changes in a ledger.

Start at `postgres`. The other modules are:
- Set-up: options, checks, start, preview, slots, publication, removal, upgrade, state.
- The schema: watcher, catalogue, tables, survey, identities, reasons, declarations, rekeyed, dropped.
- The stream: replication, pgoutput, stream, routes, unchanged, claims, recorder.
- Reconciles and comparisons: reconcile, compare, snapshots, differences, recorded, revisions, erasures.
- Values and connections: rows, values, texts, euc, database, yielding.
- Reporting: errors, metrics, sensitive.

Terms used in this package:
- An entry (`state.Followed`) pairs a ledger table with the PostgreSQL table that it follows.
- The stream is PostgreSQL's logical replication stream.
- A reconcile makes a ledger table equal to a snapshot. A table that awaits a reconcile is pending.
- A gap means that the ledger may lack changes that PostgreSQL can no longer send.
- Advice is a list of SQL statements and SQL comments that tell an administrator how to fix a problem.

A reconcile reads its table from the leader without proofs, because the verified journal can only be read as a
whole. `stele source compare` does use the verified journal.

Tables without a key are in a second publication, which omits updates. `REPLICA IDENTITY FULL` would also show
their updates, but a new partition does not inherit it, and the application's updates would then fail.
"""
