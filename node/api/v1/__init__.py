"""Version 1 of the API: a module for each resource. `routes` has the table, and `schemas` the bodies.

- Documents: documents, updates, writes, transactions, batches, repeats, sessions, bulk*, attachments.
- Statements: queries, query_*, cosigned_answers.
- Definitions: ledgers, tables, indexes, inventory.
- Evidence: journal, tiles, timestamps, keys, index_proofs, acts, streams, change_events.
- Rules: access, approval*, retention, erasures, expiry.
- Copies: backups, archive, imports, qldb_imports.
- The cluster: cluster*, members, restarts, jobs, operations.
"""
