"""The result of `Ledger.apply_schema`."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass
class SchemaReport:
    """The result of `apply_schema`. Files are listed by name, in order.

    `applied`: the files that were completed during the call, by this run or a concurrent one. `pending`: the
    files that a preview would apply. `later`: the files that the ledger has run, wholly or partly, after the
    folder's last file. `warnings` are also logged.
    """

    applied: list[str] = field(default_factory=list)
    pending: list[str] = field(default_factory=list)
    later: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
