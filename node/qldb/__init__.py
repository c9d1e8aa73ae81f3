"""The protocol of Amazon QLDB: its drivers work with this cluster unmodified.

routes            the session (`POST /`) and the control plane (`/ledgers…`)
front             common to both: authentication, forwarding to the leader, errors
commands          requests and answers of the session
sessions          sessions and their open transactions, on the leader
statements        runs a statement in a transaction
outline, strand   QLDB's hashes, of a transaction's block and of the journal

See docs/qldb/drivers.md for its use, and docs/internals/decisions.md for the reasons behind it.

Drivers retry a failed commit, which could write twice. So a node asks successive leaders until it knows the
outcome, or returns an error that drivers do not retry. QLDB's hashes are stored in each block's information.
"""
