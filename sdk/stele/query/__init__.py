"""PartiQL over documents: text to tree, tree to closures, rows to results.

Pure: a query reads the tables passed to it as values or iterables, and does no I/O itself. Nodes answer
queries with it, and clients verify answers with it.

Each layer imports only those after it: plan, execute, bind, syntax, values. Start at `plan.statement.plan`.
"""

from stele.format.deprecation import moved

# The new homes of modules that were directly in this package.
for _layer, _names in {
    "values": "answers ion_types like names ranges rows time_formats timestamps types wrong_types",
    "syntax": "comparisons expressions ion other_databases parser schema statements tree",
    "bind": "scope",
    "execute": "frames joins run sorting strict windows",
    "plan": "access_path advice changes explain past terms",
}.items():
    for _name in _names.split():
        moved(f"{__name__}.{_name}", f"{__name__}.{_layer}.{_name}")
for _name, _homes in {
    "compiler": "execute.compiler bind.binder bind.scope execute.run",
    "exclude": "execute.columns",
    "functions": "values.functions values.arithmetic",
    "join_order": "plan.join_order bind.scope",
    "operators": "values.operators values.arithmetic values.model values.order",
    "resolution": "execute.resolution bind.binder",
    "selection": "plan.selection plan.statement",
    "sources": "plan.sources bind.scope",
    "tokens": "syntax.tokens values.names",
}.items():
    moved(f"{__name__}.{_name}", *[f"{__name__}.{each}" for each in _homes.split()])
