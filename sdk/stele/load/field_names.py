"""Match the names in a file to the declared fields of its table. Pure.

If a file has both `amount` and `Amount`, and the field is `amount`, the column `Amount` is loaded as
`Amount_`.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Sequence

from stele.common.errors import InputError
from stele.load.tables import listed
from stele.rules.declaration import Declaration, folded


def field_names(file: str, names: Sequence[str], declaration: Declaration | None) -> dict[str, str]:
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
        elif len(alike) > 1:
            raise InputError(
                f"{file}: the columns {listed(alike)} match the same field {field!r}; name all of them with "
                "--columns"
            )
        elif alike:
            found[alike[0]] = field
    return found


def check_matched(
    file: str,
    names: Collection[str],
    others: Collection[str],
    declaration: Declaration | None,
    absent: Collection[str],
) -> None:
    """Raise InputError if a file lacks declared fields and has undeclared ones, which may be misnamed.

    `names` are all fields of the file, `others` those that may be misnamed, and `absent` those of --absent.
    """
    if declaration is None or declaration.closed:  # A closed table refuses undeclared fields itself.
        return
    declared = [each.name for each in declaration.fields]
    known = {folded(name) for name in (*names, *absent)}
    lacking = [name for name in declared if folded(name) not in known]
    undeclared = [name for name in others if name not in declared]
    if lacking and undeclared:
        flags = shlex.join(word for name in lacking for word in ("--absent", name))
        raise InputError(
            f"{file} lacks the declared {listed(lacking)}, and has the undeclared {listed(undeclared)}; if "
            "they are the same, rename them in the file, or name all columns of a table with --columns; if "
            f"not, give {flags}"
        )
