"""The rows of the catalogue for enums."""

from __future__ import annotations

from stele.gateway.catalogue.rows import NO_MODIFIER, SCHEMAS, Rows
from stele.query.postgres.quoting import quote_ident
from stele.rules.declaration import Enum


def name_forms(name: str) -> list[str]:
    return [quote_ident(name), '"' + name.replace('"', '""') + '"']


def add_enums(rows: Rows) -> None:
    for enum in rows.enums:
        _add_type(rows, enum, is_array=False)
        _add_type(rows, enum, is_array=True)
        rows.of["pg_enum"] += [
            {"oid": enum.oid + 1 + place, "enumtypid": enum.oid, "enumsortorder": place, "enumlabel": label}
            for place, label in enumerate(enum.labels, 1)
        ]


def _add_type(rows: Rows, enum: Enum, *, is_array: bool) -> None:
    oid, typname, prefix = enum.oid + is_array, "_" * is_array + enum.name, "array" if is_array else "enum"
    if is_array:
        own = {"typtype": "b", "typcategory": "A", "typlen": -1, "typstorage": "x", "typelem": enum.oid}
    else:
        own = {"typtype": "e", "typcategory": "E", "typlen": 4, "typstorage": "p", "typarray": oid + 1}
    rows.of["pg_type"].append(
        dict(
            own, oid=oid, typname=typname, typnamespace=SCHEMAS["public"],
            typowner=rows.of["pg_roles"][0]["oid"], typbyval=not is_array, typisdefined=True, typdelim=",",
            typtypmod=-1, typinput=f"{prefix}_in", typoutput=f"{prefix}_out", typreceive=f"{prefix}_recv",
            typsend=f"{prefix}_send",
        )
    )  # fmt: skip
    schemas = [""] * ("public" in rows.contents.schemas) + ["public.", '"public".']
    names = [each + "[]" * is_array for each in name_forms(enum.name)] + name_forms(typname)
    spellings = [schema + name for schema in schemas for name in names]
    for key in (("regtype", oid, 0), ("format_type", oid, -1), ("format_type", oid, NO_MODIFIER)):
        rows.texts[key] = spellings[0]
    rows.texts |= {("regtype spelling", oid, number): each for number, each in enumerate(spellings)}
