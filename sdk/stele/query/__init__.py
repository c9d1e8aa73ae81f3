"""PartiQL over documents: text to tree, tree to closures, rows to results.

Pure: a query reads the tables passed to it as values or iterables, and does no I/O itself. Nodes answer
queries with it, and clients verify answers with it.

Each layer imports only those after it: postgres, plan, execute, bind, syntax, values. Start at
`plan.statement.plan`.
"""

from stele.format.lazy import export_lazily

export_lazily(__name__)
