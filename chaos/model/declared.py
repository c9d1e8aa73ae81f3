"""A model of one declaration, and of write-once tables. It does not use `stele.rules`."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

FIELDS = ["amount DECIMAL(38, 2) CHECK (amount >= 0)"]

_amount = re.compile(r"(-?[0-9]{1,36})(?:\.([0-9]{1,2})0*)?")


@dataclass
class Declared:
    """Whether a table has `FIELDS`, and whether it is write-once."""

    has_fields: bool = False
    write_once: bool = False

    def satisfies(self, wanted: Declared) -> bool:
        """Whether a request to create the table with `wanted` accepts this one."""
        is_same = self.has_fields == wanted.has_fields and self.write_once >= wanted.write_once
        return is_same or wanted == Declared()

    def stored(self, data: Any) -> Any:
        """A document in its stored form; unchanged if it has none."""
        found = _amount.fullmatch(str(data.get("amount"))) if self.has_fields and data else None
        return data if found is None else {**data, "amount": f"{found[1]}.{found[2] or '':0<2}"}

    def unfit(self, data: Any) -> set[str]:
        """The problem with a document, if any."""
        amount = data.get("amount") if self.has_fields and data else None
        fits = amount is None or (_amount.fullmatch(str(amount)) and not str(amount).startswith("-"))
        return set() if fits else {"constraint-violation"}

    def forbids(self, data: Any, *, is_first: bool) -> set[str]:
        """The problems with a revision; None deletes. `is_first`: its key has no earlier one."""
        is_change = data is None or not is_first
        return self.unfit(data) | ({"write-once"} if self.write_once and is_change else set())


def read_declared(body: dict[str, Any]) -> Declared | None:
    """What the settings of a table declare; None if they are malformed."""
    is_valid = (
        body.keys() <= {"indexes", "fields", "write_once"}
        and body.get("indexes", []) == []
        and body.get("fields", FIELDS) == FIELDS
        and isinstance(body.get("write_once", False), bool)
    )
    return Declared("fields" in body, body.get("write_once", False)) if is_valid else None
