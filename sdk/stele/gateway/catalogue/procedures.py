"""The rows of pg_proc and pg_cast. They have only what drivers look for.

Drivers recognise array types by their input or receive function. Rails compares without regard to case only
if it finds `lower` for the column's type, or for a type to which that can be cast.
"""

from __future__ import annotations

from collections.abc import Sequence

from stele.gateway.catalogue.rows import SCHEMAS, Rows
from stele.gateway.catalogue.system_types import TYPES, format_type
from stele.query.values.names import words

# By a type's input function, the OIDs of its input, output, receive and send functions.
_LISTED = """
aclitemin=1031,1032,0,0 anyarray_in=2296,2297,2502,2503 anyenum_in=3504,3505,0,0 array_in=750,751,2400,2401
boolin=1242,1243,2436,2437 bpcharin=1044,1045,2430,2431 byteain=1244,31,2412,2413 charin=1245,33,2434,2435
cidr_in=1267,1427,2498,2499 cstring_in=2292,2293,2500,2501 date_in=1084,1085,2468,2469
enum_in=3506,3507,3532,3533 float4in=200,201,2424,2425 float8in=214,215,2426,2427 inet_in=910,911,2496,2497
int2in=38,39,2404,2405 int2vectorin=40,41,2410,2411 int4in=42,43,2406,2407 int8in=460,461,2408,2409
internal_in=2304,2305,0,0 interval_in=1160,1161,2478,2479 json_in=321,322,323,324 jsonb_in=3806,3804,3805,3803
namein=34,35,2422,2423 numeric_in=1701,1702,2460,2461 oidin=1798,1799,2418,2419 oidvectorin=54,55,2420,2421
pg_node_tree_in=195,196,197,198 regclassin=2218,2219,2452,2453 regnamespacein=4084,4085,4087,4088
regprocedurein=2212,2213,2446,2447 regprocin=44,45,2444,2445 regrolein=4098,4092,4094,4095
regtypein=2220,2221,2454,2455 textin=46,47,2414,2415 time_in=1143,1144,2470,2471
timestamp_in=1312,1313,2474,2475 timestamptz_in=1150,1151,2476,2477 trigger_in=2300,2301,0,0
unknownin=109,110,2416,2417 uuid_in=2952,2953,2961,2962 varcharin=1046,1047,2432,2433
void_in=2298,2299,3120,3121 xidin=50,51,2440,2441
"""
_OIDS = {name: [*map(int, oids.split(","))] for name, oids in (each.split("=") for each in _LISTED.split())}
_LOWER_OID = 870
_WITH_MODIFIER = words(
    "array_in bpcharin interval_in numeric_in time_in timestamp_in timestamptz_in varcharin"
)
_CASTS_TO_TEXT = {"bool": "a", "bpchar": "i", "char": "i", "name": "i", "varchar": "i"}
"""For each type, whether its cast is implicit or for assignments."""


def add_procedures(rows: Rows) -> None:
    """Add the functions that pg_type names, and replace their names there by their OIDs."""
    _add(rows, _LOWER_OID, "lower", ["text"], "text")
    for row in rows.of["pg_type"]:
        reader = row["typinput"]
        kind: str = {"array_in": "anyarray", "enum_in": "anyenum"}.get(reader) or row["typname"]
        more = ["oid", "int4"] if reader in _WITH_MODIFIER else ["oid"] * (reader == "enum_in")
        signatures: dict[str, tuple[list[str], str]] = {
            "typinput": (["cstring", *more], kind),
            "typoutput": ([kind], "cstring"),
            "typreceive": (["internal", *more], kind),
            "typsend": ([kind], "bytea"),
        }
        for (column, signature), oid in zip(signatures.items(), _OIDS[reader], strict=True):
            if oid and ("regproc", oid, 0) not in rows.texts:
                _add(rows, oid, row[column], *signature)
            row[column] = oid
    rows.of["pg_cast"] = [
        {"castsource": TYPES[kind].oid, "casttarget": TYPES["text"].oid, "castcontext": context}
        for kind, context in _CASTS_TO_TEXT.items()
    ]


def _add(rows: Rows, oid: int, name: str, arguments: Sequence[str], result: str) -> None:
    rows.texts["regproc", oid, 0] = name
    rows.texts["regprocedure", oid, 0] = f"{name}({','.join(map(format_type, arguments))})"
    rows.of["pg_proc"].append({
        "oid": oid, "proname": name, "pronamespace": SCHEMAS["pg_catalog"], "prokind": "f",
        "pronargs": len(arguments), "proargtypes": [TYPES[each].oid for each in arguments],
        "prorettype": TYPES[result].oid,
    })  # fmt: skip
