"""Measures a Stele cluster and an etcd cluster with the same load generator.

``python -m bench --help`` lists the measurements. Most modules and packages have the name of their
measurement. These serve several measurements:

- `peer`, `stele`, `etcd` and `postgres` start the systems, and `processes` reads what they use.
- `connection`, `bulk` and `documents` generate the load.
- `report` prints the results, and `limits` has all sizes and durations.
"""
