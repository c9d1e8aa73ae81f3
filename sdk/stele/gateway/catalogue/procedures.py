"""The rows of pg_proc and pg_cast. They have only what drivers look for.

Drivers recognise array types by their input or receive function. Rails compares without regard to case only
if it finds `lower` for the column's type, or for a type to which that can be cast.
"""

from __future__ import annotations

from collections.abc import Sequence

from stele.gateway.catalogue.rows import SCHEMAS, Rows
from stele.gateway.catalogue.system_types import NO_FUNCTION, TYPES, format_type

_FIRST_OID = 14_000
"""Above the OIDs of PostgreSQL's own objects, and below those of users."""
_WELL_KNOWN = {"array_in": 750, "array_out": 751, "array_recv": 2400, "array_send": 2401}
_WITH_MODIFIER = ("anyarray", "bpchar", "interval", "numeric", "time", "timestamp", "timestamptz", "varchar")
_CASTS_TO_TEXT = {"bool": "a", "bpchar": "i", "char": "i", "name": "i", "varchar": "i"}
"""For each type, whether its cast is implicit or for assignments."""


def add_procedures(rows: Rows) -> None:
    """Add the functions that pg_type names, and replace their names there by their OIDs."""
    oids = {NO_FUNCTION: 0}

    def add(name: str, arguments: Sequence[str], result: str) -> int:
        if name not in oids:
            oids[name] = oid = _WELL_KNOWN.get(name, _FIRST_OID + len(oids))
            rows.texts["regproc", oid, 0] = name
            rows.texts["regprocedure", oid, 0] = f"{name}({','.join(map(format_type, arguments))})"
            rows.of["pg_proc"].append({
                "oid": oid, "proname": name, "pronamespace": SCHEMAS["pg_catalog"], "prokind": "f",
                "pronargs": len(arguments), "proargtypes": [TYPES[each].oid for each in arguments],
                "prorettype": TYPES[result].oid,
            })  # fmt: skip
        return oids[name]

    add("lower", ["text"], "text")
    for row in rows.of["pg_type"]:
        kind = {"array_in": "anyarray", "enum_in": "anyenum"}.get(row["typinput"], row["typname"])
        is_plain = row["typinput"] == "anyarray_in" or kind not in _WITH_MODIFIER
        more = ["oid"] * (row["typinput"] == "enum_in") if is_plain else ["oid", "int4"]
        for column, arguments, result in (
            ("typinput", ["cstring", *more], kind),
            ("typoutput", [kind], "cstring"),
            ("typreceive", ["internal", *more], kind),
            ("typsend", [kind], "bytea"),
        ):
            row[column] = add(row.get(column, NO_FUNCTION), arguments, result)
    rows.of["pg_cast"] = [
        {"castsource": TYPES[kind].oid, "casttarget": TYPES["text"].oid, "castcontext": context}
        for kind, context in _CASTS_TO_TEXT.items()
    ]
