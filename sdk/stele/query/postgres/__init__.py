"""PostgreSQL's dialect: a statement gives PostgreSQL's answer, or an error. Start at `statement`.

1. Parse: tokens, token_reader and *_parser produce the tree in `syntax`.
2. Resolve names and types, and lower to the engine's tree: queries, sources, scopes, grouping, expressions,
   signatures, casts, writes.
3. Run: compiler, conflicts, constraints, identity.

- Definitions: definitions, table_draft, columns, checks, default_times, key_names, schema_steps.
- Renames: relations, renames, stored_renames, labelled. Statements name things by label (stele.rules.labels).
- Types: types, text_forms, numeric, floats, texts, bytea, times, time_*, zones, intervals, arrays, json*.
- Functions: functions, operators, aggregates, regex, quoting, session.
- Mirrored tables: mirrors, mirrored_constants.
- Reuse of plans: templates.
- Errors: sqlstates, system_relations.
"""
