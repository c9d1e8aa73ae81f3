"""Match the names in a file to the declared fields of its table. Pure.

If a file has both `amount` and `Amount`, and the field is `amount`, the column `Amount` is loaded as
`Amount_`.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from stele.common.errors import InputError
from stele.common.observer import Warn
from stele.load.tables import listed
from stele.rules.declaration import Declaration, folded


def field_names(
    file: str, names: Sequence[str], declaration: Declaration | None, warn: Warn
) -> dict[str, str]:
    """The field of each column. Letter case does not matter, but an exact match wins. Raises InputError."""
    declared = [each.name for each in declaration.fields] if declaration else []
    found = dict(zip(names, names, strict=True))
    for field in declared:
        alike = [name for name in names if name.casefold() == field.casefold() and name not in declared]
        if field in names:
            # The table refuses a member whose name differs from a declared one only in case.
            for name in (each for each in alike if folded(each) == folded(field)):
                taken = {folded(each) for each in (*found.values(), *declared)}
                made = (name + "_" * count for count in range(1, len(taken) + 1))
                found[name] = next(each for each in made if folded(each) not in taken)
                warn(f"{file}: column {name!r} is loaded as {found[name]!r}, because another is {field!r}")
        elif len(alike) > 1:
            raise InputError(
                f"{file}: the columns {listed(alike)} match the same field {field!r}; name all of them with "
                "--columns"
            )
        elif alike:
            found[alike[0]] = field
    return found


def warn_of_unmatched(file: str, names: Collection[str], declaration: Declaration | None, warn: Warn) -> None:
    """Warn if a file both lacks declared fields and has undeclared ones, which suggests misnamed columns."""
    declared = [each.name for each in declaration.fields] if declaration else []
    absent = [name for name in declared if name not in names]
    others = [name for name in names if name not in declared]
    if absent and others:
        warn(
            f"{file} lacks the declared {listed(absent)}, and has the undeclared {listed(others)}; if they "
            "are the same, rename them in the file, or name all columns with --columns"
        )
