"""Stele, a ledger database: formats, verifier, client and command line.

The subpackages form four groups:

- Shared with the server: format, rules, verify, query, complete, wire, qldb, common, key_files, encryption
  and hardware.
- The client: client, local and sql.
- Tools, which run once: cli, load, journal, report, audit, backup and period.
- Daemons, which keep running: gateway, source, sink, receiver, witness and runner.

A subpackage is loaded when it is imported or first used.
"""

from stele.format.lazy import export_lazily

__version__ = "0.9.0"

export_lazily(__name__, **{"client.local": ("open", "open_async")})
