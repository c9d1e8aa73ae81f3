"""The lifecycle test: all features of a ledger together, on real nodes (docs/internals/testing.md).

Each seed takes one ledger through writes, files, holds, expiry, erasures, `ALTER TABLE`, drops and backups.
Each round ends with a key rotation, a crash, a recovery, a restore, an import or a move. The ledger is then
compared with the API model. The main invariants are:

- An answer as of a block changes only by an erasure, and then says so.
- A scan, an index and a proof give the same rows and warnings.
- No file of the ledger, of a moved source, of a pruned backup or of a rehearsal's copy has erased content.
- A restore from the log archive loses no write, hold or erasure, even from the base of a rehearsal.
- Migrations with renames, initial values and cascades give the same answers in every copy.
- Holds and retention keep contents, attachments and contexts.
- Receipts and errors show nothing of other documents or of holds.
- A verified write succeeds after each of those operations, and its receipts prove what the journal has.
- Genuine proofs verify, or the error names the likely cause, such as a change of keys.

Each cluster is one real node, so failovers and snapshots are left to chaos. Approvals and sinks are not
covered. To add a step, write a function in `chaos/lifecycle/steps.py`, and give it a weight at the end of
the file.
"""
