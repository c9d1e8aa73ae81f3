"""What the subjects share.

- `cluster` starts clusters of `nodes`, which run any `code`. `postgres` starts PostgreSQL.
- `rounds` lets systems take turns, and `report` prints tables.
- `connection`, `bulk` and `writer` send the load, which comes from `documents`, `payments` or `flights`.
"""
