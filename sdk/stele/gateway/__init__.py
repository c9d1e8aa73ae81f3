"""A gateway that speaks the protocol of PostgreSQL to its clients, and HTTP to the cluster.

A `conversation` handles a connection's messages, `execution` runs its statements by their `kinds`, and
`transactions` decides when they commit. The package keeps these invariants:

1. The gateway has no rights of its own. Each connection has a client with its user's token, and the nodes
   decide what it may do (`login`).
2. A transaction is at most one transaction of the ledger, with its definitions. Only stele.commit_in_parts
   splits it (`splitting`), and an error then says what is already committed (`parts`).
3. A cancellation or `statement_timeout` never interrupts a commit. If the gateway ends a connection before
   the client has the outcome, it reports the outcome as unknown (`cancellation`, `server`).
4. A failed transaction commits nothing more, unless a savepoint revives it. If the writes since
   that savepoint cannot be undone, no further statement runs, and COMMIT is an error (`savepoints`).
5. A query does not see writes that its session makes later: open results are read before a write begins.
6. With stele.cosigned, a statement that returns stored rows is verified or refused.
7. Messages, statements and rows count against one budget. Each connection keeps a reserve, and the budget
   never refuses the rows of a committed write (`memory`).
"""
