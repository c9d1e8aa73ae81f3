"""Views and results of functions that follow from the other rows of the catalogue."""

from __future__ import annotations

from stele.gateway.catalogue.enums import add_enums, name_forms
from stele.gateway.catalogue.procedures import add_procedures
from stele.gateway.catalogue.rows import SCHEMAS, Rows
from stele.gateway.catalogue.system_types import TYPES
from stele.gateway.catalogue.values import TYPE_SPELLINGS
from stele.query.postgres.key_names import ACTIONS

_PUBLIC = SCHEMAS["public"]


def add_derived(rows: Rows) -> None:
    add_enums(rows)
    _add_spellings(rows)
    _add_statistics(rows)
    _add_constraint_views(rows)
    _add_sequences(rows)
    add_procedures(rows)


def _add_spellings(rows: Rows) -> None:
    """Record the spellings of each relation's and type's name: quoted, qualified, bare.

    They resolve a name that a query computes, such as `format('%I.%I', …)`.
    """
    for (schema, name), oid in rows.relations.items():
        prefixes = [f"{each}." for each in name_forms(schema)]
        prefixes += [
            f"{database}.{each}" for database in name_forms(rows.contents.database) for each in prefixes
        ]
        prefixes += [""] * (rows.texts["visible", oid, 0] == "True")
        spellings = dict.fromkeys(prefix + each for prefix in prefixes for each in name_forms(name))
        rows.texts |= {("regclass spelling", oid, number): each for number, each in enumerate(spellings)}
    types = dict(TYPE_SPELLINGS)
    for schema in name_forms("pg_catalog"):
        types |= {f"{schema}.{each}": name for name in TYPES for each in (name, f'"{name}"')}
    for number, (spelling, name) in enumerate(types.items()):
        rows.texts["regtype spelling", TYPES[name].oid, number] = spelling


def _add_statistics(rows: Rows) -> None:
    """Add each table to the statistics views. All counts are 0, as with track_counts off."""
    for each in rows.of["pg_class"]:
        if each["relnamespace"] == _PUBLIC and each["relkind"] == "r":
            row = {"relid": each["oid"], "schemaname": "public", "relname": each["relname"]}
            if not each["relhasindex"]:
                row |= {"idx_scan": None, "idx_tup_fetch": None}
            rows.of["pg_stat_user_tables"].append(row)
            rows.of["pg_statio_all_tables"].append(
                {name: row[name] for name in ("relid", "schemaname", "relname")}
            )


def _add_constraint_views(rows: Rows) -> None:
    database = rows.contents.database
    names = {each["oid"]: each["relname"] for each in rows.of["pg_class"]}
    columns = {(each["attrelid"], each["attnum"]): each["attname"] for each in rows.of["pg_attribute"]}

    def named(kind: str, name: str) -> dict[str, str]:
        return {f"{kind}_catalog": database, f"{kind}_schema": "public", f"{kind}_name": name}

    for each in rows.of["pg_constraint"]:
        constraint, table, numbers = named("constraint", each["conname"]), each["conrelid"], each["conkey"]
        if each["contype"] == "f":
            table, numbers = each["confrelid"], each["confkey"]
            rules = {
                "update_rule": ACTIONS[each["confupdtype"]].upper(),
                "delete_rule": ACTIONS[each["confdeltype"]].upper(),
            }
            key = named("unique_constraint", names[each["conindid"]])
            rows.of["referential_constraints"].append(constraint | key | rules | {"match_option": "NONE"})
        rows.of["constraint_column_usage"] += [
            constraint | named("table", names[table]) | {"column_name": columns[table, number]}
            for number in numbers
            if number
        ]


def _add_sequences(rows: Rows) -> None:
    """Precompute pg_get_serial_sequence for every column.

    The results go into `rows.texts` under "sequence of COLUMN". They are empty for columns without a
    sequence.
    """
    for each in rows.of["pg_attribute"]:
        name = rows.texts.get(("sequence", each["attrelid"], each["attnum"]), "")
        rows.texts[f"sequence of {each['attname']}", each["attrelid"], 0] = name
