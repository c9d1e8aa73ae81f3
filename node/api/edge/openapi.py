"""Generates the OpenAPI 3.1 document from the route table."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from inspect import getdoc
from typing import Any, get_args

import msgspec

from node.access.roles import PRINCIPAL, PROVIDED, ROLES
from node.api.edge.parameters import NUMBER_MAX
from node.api.edge.problems import CONTENT_TYPE
from node.api.edge.route import IDEMPOTENCY_KEY, IF_MATCH, JSON, Content, Route
from node.problems import CATALOGUE, ProblemDocument
from stele.format.api_token import KEY_ID_PATTERN
from stele.format.tiles import TILE_LEVEL_MAX
from stele.wire.members import IS_REQUIRED

_REF_TEMPLATE = "#/components/schemas/{name}"
_VALUE_REF = {"$ref": "#/components/schemas/Value"}
_PROBLEM_REF = {"$ref": "#/components/schemas/ProblemDocument"}

# JSON values of documents, which have no Struct.
_VALUE_SCHEMA: dict[str, Any] = {
    "description": "Any JSON value without whole numbers that are beyond ±(2^53-1) and below ±1e21.",
    "anyOf": [
        {"type": ["null", "boolean", "string"]},
        {"type": "number", "minimum": -NUMBER_MAX, "maximum": NUMBER_MAX},
        {"type": "number", "minimum": 1e21},
        {"type": "number", "maximum": -1e21},
        # It means the same as `items`, from which generators make a type that TypeScript refuses as circular.
        {"type": "array", "unevaluatedItems": _VALUE_REF},
        {"type": "object", "additionalProperties": _VALUE_REF},
    ],
}

_FORMATS = {"number": "double", "integer": "int64"}
"""Without a format, generated clients use 32 bits, and round amounts."""

# Control characters and surrogates.
_NOT_IN_KEYS = r"\u0000-\u001f\u007f-\u009f\ud800-\udfff"

_NAME_SCHEMAS: dict[str, dict[str, Any]] = {
    "ledger": {"type": "string", "pattern": "^[A-Za-z0-9_][A-Za-z0-9_-]{0,127}$", "example": "sample"},
    "table": {"type": "string", "pattern": "^[A-Za-z0-9_][A-Za-z0-9_-]{0,127}$", "example": "vehicles"},
    "index": {"type": "string", "pattern": "^[A-Za-z0-9_][A-Za-z0-9_-]{0,127}$", "example": "by_vin"},
    "key": {
        "type": "string",
        "minLength": 1,
        "maxLength": 512,
        "pattern": rf"^[^./{_NOT_IN_KEYS}][^/{_NOT_IN_KEYS}]*$",
        "description": "1 to 512 bytes of UTF-8 without control characters or '/', and not '.' or '..'.",
        "example": "1CASTELL000000001",
    },
    "seq": {"type": "integer", "minimum": 0, "maximum": (1 << 53) - 1},
    "hold": {"type": "integer", "minimum": 0, "maximum": (1 << 53) - 1},
    "tx": {"type": "string", "pattern": "^[0-9a-f]{32}$"},
    "upload": {"type": "string", "pattern": "^[0-9a-f]{32}$"},
    "attachment": {"type": "string", "pattern": "^[0-9a-f]{32}$"},
    "chunk": {"type": "integer", "minimum": 0, "maximum": 9999},
    "principal": {
        "type": "string",
        "pattern": f"^(?:{PRINCIPAL.pattern}|{PROVIDED.pattern})$",
        "example": "loader",
    },
    "role": {"type": "string", "enum": list(ROLES)},
    "token": {"type": "string", "pattern": f"^{KEY_ID_PATTERN}$"},
    "member": {"type": "string", "pattern": "^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$", "example": "n3"},
    "tile_level": {"type": "integer", "minimum": 0, "maximum": TILE_LEVEL_MAX},
    "tile": {
        "type": "string",
        "pattern": r"^(x[0-9]{3}/)*[0-9]{3}(\.p/[1-9][0-9]{0,2})?$",
        "description": "Index in groups of three digits, and the width of a partial tile; holds slashes.",
        "example": "x001/x234/067.p/5",
    },
}

_ALWAYS = (
    "bad-request",
    "invalid-parameter",
    "unknown-parameter",
    "cross-origin",
    "internal-error",
    "overloaded",
    "no-leader",
    "not-a-member",
)
_CHANGING = ("bad-precondition", "invalid-header")
"""The problems with which any route other than GET refuses an unsupported header."""
_WRITING = (
    "clock-off",
    "disk-space-short",
    "quota-exceeded",
    "upgrade-incomplete",
    "outcome-unknown",
    "shutting-down",
    "client-gone",
)
_READING_JSON = (
    "invalid-json",
    "duplicate-member",
    "invalid-number",
    "invalid-utf8",
    "nesting-too-deep",
    "not-an-object",
    "incomplete-body",
    "body-too-large",
)

_IMPLIED = {
    "{ledger}": ("ledger-unknown", "ledger-replaced", "read-log-failed"),
    "{table}": ("table-unknown", "table-dropped"),
    "min_seq": ("not-caught-up", "block-unknown"),
    "as_of": ("as-of-in-future", "ledger-read-only", "not-found"),
    "cosignatures": ("not-sealed", "not-cosigned", "cosigners-unknown"),
    IDEMPOTENCY_KEY.name: ("invalid-header", "idempotency-key-reused", "idempotency-key-expired"),
    IF_MATCH.name: ("bad-precondition", "version-mismatch"),
}
"""Maps a path parameter, query parameter or header to the problems of all routes that take it."""

SCHEMA_NAMES = {
    "ApprovalList": "Approvals",
    "ApprovalRule": "RuleBody",
    "Begun": "SessionBegun",
    "CheckpointPage": "Checkpoints",
    "ClusterStatus": "Cluster",
    "Committed": "TransactionAnswer",
    "DatabaseFile": "BackedUpFile",
    "DatabaseHead": "BackupHead",
    "GrantInfo": "GrantShown",
    "GrantList": "Grants",
    "Hold": "HoldAnswer",
    "IndexInfo": "Index",
    "IndexList": "Indexes",
    "LedgerInfo": "Ledger",
    "LedgerList": "Ledgers",
    "MemberInfo": "MemberChanged",
    "MemberStatus": "Member",
    "QueryRows": "QueryAnswer",
    "ReplicaKeys": "ReplicaKey",
    "TableInfo": "Table",
    "TableList": "Tables",
    "TableRules": "RetentionAnswer",
    "TokenInfo": "TokenShown",
    "TokenList": "Tokens",
    "TransactionDocument": "SessionDocument",
    "TransactionPage": "SessionDocuments",
    "ZoneStatus": "Zone",
    "Erasure": "ErasureAnswer",
}
"""Classes of `stele.wire` that have another name in the API."""

_SHOWN = {
    "Stele-Ledger-Id": "The id of the ledger, in hex. A later ledger can have the same name.",
    "Stele-Read-Seq": "Of a read: the block as of which it was answered.",
    "Stele-Copy": "`importing`, if the ledger's import is unfinished.",
}


def build_document(routes: Sequence[Route], *, version: str) -> dict[str, Any]:
    """The whole document, as JSON-like values."""
    structs: list[Any] = [ProblemDocument]
    for route in routes:
        structs += [each for each in (_answered(route), route.body, route.query) if isinstance(each, type)]
    _, components = msgspec.json.schema_components(
        list(dict.fromkeys(structs)), schema_hook=lambda _any: _VALUE_REF, ref_template=_REF_TEMPLATE
    )
    components = _published(components)
    queries = {route.query.__name__: components[route.query.__name__] for route in routes}
    paths: dict[str, dict[str, Any]] = {}
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route, queries)
    document = {
        "openapi": "3.1.0",
        "info": {
            "title": "Stele",
            "version": version,
            "summary": "A replicated ledger database whose documents can be proved.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "tags": [{"name": name} for name in dict.fromkeys(route.tag for route in routes)],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "An API token. Needed only while access control is on.",
                }
            },
            "schemas": {
                "Value": _VALUE_SCHEMA,
                **{name: schema for name, schema in components.items() if name not in queries},
            },
        },
    }
    return {name: _with_formats(part) for name, part in document.items()}


def _with_formats(value: Any) -> Any:
    """A copy of a part of the document, in which every numeric schema has a format."""
    if isinstance(value, list):
        return [_with_formats(each) for each in value]
    if not isinstance(value, dict):
        return value
    copy = {name: _with_formats(each) for name, each in value.items()}
    types = value.get("type")
    for numeric, width in _FORMATS.items():
        if types == numeric or (isinstance(types, list) and numeric in types):
            copy.setdefault("format", width)
    return copy


def _published(components: dict[str, Any]) -> dict[str, Any]:
    """Give msgspec's schemas their API names, and mark members that nodes always send as required."""
    # A route's subclass with further members replaces the shared class of that name.
    components = dict(sorted(components.items(), key=lambda each: each[0] not in SCHEMA_NAMES))
    text = json.dumps(list(components.values()))
    # msgspec adds the module to a name that two classes have.
    names = [
        SCHEMA_NAMES.get(each["title"], key)
        if key.startswith("stele.wire") or "." not in key
        else each["title"]
        for key, each in components.items()
    ]
    for key, name in zip(components, names, strict=True):
        text = text.replace(f'schemas/{key}"', f'schemas/{name}"')
    schemas = {name: each | {"title": name} for name, each in zip(names, json.loads(text), strict=True)}
    for schema in schemas.values():
        for name, member in schema.get("properties", {}).items():
            if IS_REQUIRED in member:
                member.pop("default", None)
                if member.pop(IS_REQUIRED):
                    schema["required"].append(name)
                if "anyOf" in member:  # None is only the default: nodes never send null here.
                    member |= member.pop("anyOf")[0]
    return schemas


def _answered(route: Route) -> type[msgspec.Struct] | None:
    """The Struct in the handler's return type, `WholeAnswer[Struct]`, if there is one."""
    waiting = [route.types["return"]]
    for each in waiting:
        if isinstance(each, type) and issubclass(each, msgspec.Struct):
            return each
        waiting += get_args(each)
    return None


def _operation(route: Route, queries: Mapping[str, Any]) -> dict[str, Any]:
    summary, _, description = (getdoc(route.handler) or "").partition("\n")
    operation: dict[str, Any] = {
        "operationId": route.operation_id,
        "summary": summary.removesuffix("."),
        "tags": [route.tag],
    }
    if route.permission != "public":
        operation["security"] = [{}, {"token": []}]
        operation["x-permission"] = route.permission
    if description:
        operation["description"] = " ".join(description.split())
    parameters = [
        *_path_parameters(route),
        *_query_parameters(queries[route.query.__name__]),
        *_headers(route),
    ]
    if parameters:
        operation["parameters"] = parameters
    if route.body is not None:
        operation["requestBody"] = {"required": route.body_required, "content": _content(route.body)}
    operation["responses"] = responses = _answers(route) | _problems(route)
    if route.reports_refusals:
        responses["422"]["content"] |= responses["200"]["content"]
    return operation


def _path_parameters(route: Route) -> Iterable[dict[str, Any]]:
    for segment in route.path.split("/"):
        if segment.startswith("{"):
            name = segment[1:-1]
            yield {"name": name, "in": "path", "required": True, "schema": _NAME_SCHEMAS[name]}


def _query_parameters(schema: Mapping[str, Any]) -> Iterable[dict[str, Any]]:
    required = schema.get("required", [])
    for name, described in schema.get("properties", {}).items():
        kept = {key: value for key, value in described.items() if key != "description"}
        parameter = {"name": name, "in": "query", "required": name in required, "schema": kept}
        if "description" in described:
            parameter["description"] = described["description"]
        yield parameter


def _headers(route: Route) -> Iterable[dict[str, Any]]:
    for header in route.headers:
        yield {
            "name": header.name,
            "in": "header",
            "required": False,
            "description": header.description,
            "schema": {"type": "string", "pattern": header.pattern},
            "example": header.example,
        }


def _content(body: type[msgspec.Struct] | Content) -> dict[str, Any]:
    if isinstance(body, Content):
        return {body.media_type: {"schema": body.schema}}
    return {
        JSON: {"schema": {"$ref": _REF_TEMPLATE.format(name=SCHEMA_NAMES.get(body.__name__, body.__name__))}}
    }


def _answers(route: Route) -> dict[str, Any]:
    bodies = [each for each in (_answered(route), route.content) if each is not None]
    texts = {**route.answer_headers, **(_SHOWN if "{ledger}" in route.path else {})}
    headers = {name: {"description": text, "schema": {"type": "string"}} for name, text in texts.items()}
    answers: dict[str, Any] = {}
    for status, meaning in route.answers.items():
        answers[str(status)] = {"description": meaning}
        if bodies and status not in (204, 304):
            answers[str(status)]["content"] = {
                media_type: content for each in bodies for media_type, content in _content(each).items()
            }
        if headers:
            answers[str(status)]["headers"] = headers
    return answers


def _problems(route: Route) -> dict[str, Any]:
    """The OpenAPI responses for all errors that a route can return, grouped by HTTP status."""
    inputs = {*route.path.split("/"), *route.query.__struct_fields__, *(each.name for each in route.headers)}
    implied = [slug for name, slugs in _IMPLIED.items() if name in inputs for slug in slugs]
    slugs = [*_ALWAYS, *implied, *route.problems]
    if route.permission != "public":
        slugs += ["unauthenticated", "forbidden", "rate-limited", "log-key-missing", "provider-unreachable"]
    if "{" in route.path:
        slugs += ["invalid-name"]
    if route.body is not None:
        is_struct = not isinstance(route.body, Content)
        slugs += ["unsupported-encoding"]
        slugs += _READING_JSON if JSON in _content(route.body) else ()
        slugs += ["invalid-field"] if is_struct else ()
    if route.method != "GET":
        slugs += _CHANGING
    writes = route.method != "GET" and not route.only_reads
    if "{ledger}" in route.path and (writes or route.permission == "read"):
        slugs += ["ledger-importing", "ledger-read-only"]
    if route.leader == "always":
        slugs += _WRITING
    by_status: dict[int, list[str]] = {}
    for slug in dict.fromkeys(slugs):
        by_status.setdefault(CATALOGUE[slug].status, []).append(slug)
    return {
        str(status): {
            "description": "; ".join(f"{slug}: {CATALOGUE[slug].title}" for slug in found),
            "content": {CONTENT_TYPE: {"schema": _PROBLEM_REF}},
        }
        for status, found in sorted(by_status.items())
    }
