"""Route declarations: each registers a handler and documents it in OpenAPI."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, MutableMapping
from dataclasses import dataclass, field
from functools import cached_property
from time import monotonic
from typing import Any, Literal, TypeVar, get_type_hints

import msgspec
from msgspec import UNSET

from node import limits
from node.access.read_notes import ReadNotes
from node.access.roles import ANONYMOUS, Permission
from node.api.edge.parameters import LedgerQuery, Query, ReadQuery, TimedQuery, ViewQuery
from node.api.edge.problems import SERVER
from node.api.edge.request import Request
from node.problems import Problem
from node.service.views import Reading
from stele.wire.ledgers import COPY_HEADER
from stele.wire.query_time import extra_wait_s
from storage.store import Store

JSON = "application/json"
NDJSON = "application/x-ndjson"
TEXT = "text/plain"

REPLAYED = "Idempotent-Replayed"

FORWARDED = "X-Stele-Forwarded"
"""Request header with the id of the node that forwarded the request."""

FORWARDED_ID = "X-Stele-Transaction"
"""Request header with the transaction id that the forwarding node has chosen."""

FORWARDED_KEY = "X-Stele-Access-Key"
"""Request header with the access key that signed a forwarded request, in place of its signature."""

FORWARDED_EXPIRY = "X-Stele-Certificate-Expiry"
"""When the certificate of a forwarded request's client expires, in seconds since the epoch."""

FORWARDED_REGION = "X-Stele-Region"
"""Request header with the AWS region that the signature of a forwarded request named."""


class Call:
    """A request while it is handled."""

    __slots__ = (
        "_arrived_s",
        "body",
        "cors_headers",
        "counted_for",
        "is_legacy_repeat",
        "is_postgres",
        "ledger_id",
        "may_be_expired",
        "method",
        "names",
        "parsed_size_bytes",
        "principal",
        "query",
        "raw_path",
        "read_notes",
        "read_seq",
        "request",
        "request_id",
        "reserved_bytes",
        "route",
        "store",
        "streaming",
        "tx",
    )

    def __init__(self, request: Request, request_id: str, store: Store | None = None) -> None:
        self._arrived_s = monotonic()
        self.store = store
        self.request = request
        self.method = request.method
        self.request_id = request_id
        self.raw_path = request.raw_path
        self.reserved_bytes = 0
        self.body: bytes | None = None
        """The body, if it may be needed again to forward the request."""

        self.parsed_size_bytes = 0
        """The size of the JSON that was canonicalized since the request last yielded to other tasks."""

        self.streaming = False
        self.ledger_id: bytes | None = None
        self.read_seq: int | None = None
        self.read_notes: ReadNotes | None = None
        """Collects what the request reads, for the read log. Set only during handling, if that log is on."""

        self.principal = ANONYMOUS
        """The sender, set by node.api.edge.gate."""

        self.may_be_expired = False
        """Whether to accept expired credentials. A running statement stops only for a revocation."""

        self.counted_for: str | None = None
        """The principal whose limit of concurrent requests this request counts towards, if any."""

        self.tx: bytes | None = None
        """The id of the request's transaction, once it is chosen."""

        self.is_legacy_repeat = False
        """Whether the request repeats one whose Idempotency-Key was saved in store format 5 or 6."""

        self.is_postgres = False
        """Whether the request uses PostgreSQL's SQL dialect, so that its errors include a SQLSTATE."""

        self.cors_headers: Mapping[str, str] | None = None
        """Set by node.api.edge.web_pages, if pages of other sites may call this path."""

        self.names: tuple[str, ...] = ()
        self.route: Route
        self.query: Query

    def shows(self, ledger_id: bytes, read_seq: int) -> None:
        """Record which ledger was read and as of which block, for the headers of any response or error."""
        self.ledger_id = ledger_id
        self.read_seq = read_seq

    def note_read(self, table: str, keys: Iterable[str]) -> None:
        """Queue documents for the read log, which is written before the response is sent."""
        if self.read_notes is not None:
            self.read_notes.documents(self.names[0], table, keys)

    async def log_reads(self) -> None:
        """Write the request's reads so far to the read log. Raises Problem (read-log-failed).

        A handler calls this before it changes data, because a later failure to log could not undo the change.
        """
        if self.read_notes is not None:
            await self.read_notes.flush()

    def reading(self, query: LedgerQuery) -> Reading:
        """Build the read options (ledger, consistency, block or time) from path and query.

        The response's headers will name the block that is read.
        """
        reading = Reading(self.names[0], query.wanted_ledger, self.shows)
        if isinstance(query, ReadQuery):
            reading.is_strong = query.consistency == "strong"
            reading.min_seq = None if query.min_seq is UNSET else query.min_seq
        if isinstance(query, ViewQuery):
            reading.as_of_seq = None if query.as_of_seq is UNSET else query.as_of_seq
            reading.as_of = query.as_of_time
        return reading

    def add_common_headers(self, headers: MutableMapping[str, str], node_id: str) -> None:
        """Add the response headers for the node id, request id, ledger id, and the block that was read."""
        if "X-Stele-Node" not in headers:
            headers["X-Stele-Node"] = node_id
        headers["X-Request-Id"] = self.request_id
        headers["Server"] = SERVER
        if self.ledger_id is not None:
            headers["Stele-Ledger-Id"] = self.ledger_id.hex()
            state = self.store.machine.ledgers.get(self.names[0]) if self.store and self.names else None
            if state is not None and state.row.importing:
                headers[COPY_HEADER] = "importing"
        if self.read_seq is not None:
            headers["Stele-Read-Seq"] = f"{self.read_seq}"

    def add_cors_headers(self, headers: MutableMapping[str, str]) -> None:
        """Add the CORS headers, if any, to a response's `headers`, with `Vary: Origin` for caches."""
        if self.cors_headers is not None:
            headers.update(self.cors_headers)
            if "Origin" not in (varies := headers.get("Vary", "")):
                headers["Vary"] = f"{varies}, Origin".removeprefix(", ")

    @property
    def age_s(self) -> float:
        """The time since the request's head arrived."""
        return monotonic() - self._arrived_s

    @property
    def extra_wait_s(self) -> float:
        """How much longer than usual the response may take, because the query requested a longer timeout."""
        return extra_wait_s(self.query.asked_timeout_s) if isinstance(self.query, TimedQuery) else 0.0

    @property
    def only_reads(self) -> bool:
        return not self.route.writes

    def named(self, parameter: str) -> str | None:
        """The value of a path parameter; None if the route does not have it."""
        place = self.route.parameters.get(parameter)
        return None if place is None else self.names[place]

    def header(self, name: str) -> str | None:
        return self.request.headers.get(name)

    def has_flag(self, flag: Header) -> bool:
        """Whether the request has this header. Raises Problem unless its value is `flag.example`."""
        sent = self.header(flag.name)
        if sent not in (None, flag.example):
            raise Problem("invalid-header", f"{flag.name} must be {flag.example!r}", field=flag.name)
        return sent is not None


Handler = Callable[..., Awaitable[Any]]
HandlerType = TypeVar("HandlerType", bound=Handler)


@dataclass(frozen=True)
class Header:
    """A request header that a route reads."""

    name: str
    description: str
    pattern: str
    example: str


@dataclass(frozen=True)
class Content:
    """A body without a Struct: its media type and JSON Schema."""

    media_type: str
    schema: Mapping[str, Any] = field(default_factory=lambda: {"type": "string"})


Leader = Literal["always", "asked", "never"]
"""Whether the leader must handle a request.

always: other nodes forward it without reading it. asked: the handler decides. never: the answer is about the
node that gives it.
"""


@dataclass(frozen=True)
class Route:
    """A handler with its path and documentation.

    The handler's name is the operation id, and its docstring the description. Its parameter `query` has the
    type of the query string; the result `WholeAnswer[Struct]` names the Struct of a JSON answer.
    """

    method: str
    path: str
    handler: Handler
    tag: str
    answers: Mapping[int, str]
    """Successful statuses and their meaning."""

    permission: Permission
    """The permission that the sender needs on the ledger or table in the path, or else on the cluster."""

    by_table: bool = False
    """Admit senders with the permission on any table of the ledger. The handler checks each table that it
    uses."""

    content: Content | None = None
    """Describes a response body that no msgspec Struct defines, such as NDJSON. If the handler can also
    return a Struct, the header Accept selects the format.
    """

    answer_headers: Mapping[str, str] = field(default_factory=dict)
    headers: tuple[Header, ...] = ()
    body: type[msgspec.Struct] | Content | None = None
    body_required: bool = True
    body_size_bytes_max: int = limits.SETTINGS_SIZE_BYTES_MAX
    problems: tuple[str, ...] = ()
    """Further error types (slugs) to document, beyond those that openapi.py infers from the route."""

    leader: Leader = "asked"
    only_reads: bool = False
    """Whether the route never writes, and is a POST only because it needs a body."""

    of_system_ledger: bool = False
    """Whether the route may change the system ledger."""

    work_timeout_s: float = 0.0
    """Added to the timeout of a forwarded request. If set, a client's disconnect cancels the request."""

    streams: bool = False
    """The answer is sent in parts. Its length is not known, so HEAD is not supported."""

    reports_refusals: bool = False
    """Whether the usual response has the status 422 if a part of the request has failed."""

    shows_cluster_only: bool = False
    """Whether the response describes only the cluster, and no ledger.

    Such a route stays open while the node does not know whether there is access control.
    """

    @cached_property
    def types(self) -> dict[str, Any]:
        """The types of the handler's parameters, and of its result (`return`)."""
        return get_type_hints(self.handler)

    def bound(self, parts: Mapping[type, object]) -> Callable[[Call], Awaitable[Any]]:
        """The handler with its dependencies injected from `parts`, by the types of its parameters.

        The handler's first parameters are `call` and, if it has one, `query`. Raises KeyError for a type that
        `parts` lacks.
        """
        handler, has_query = self.handler, "query" in self.types
        kinds = [kind for name, kind in self.types.items() if name != "return"]
        given = tuple([parts[kind] for kind in kinds[2 if has_query else 1 :]])
        if has_query:
            return lambda call: handler(call, call.query, *given)
        return lambda call: handler(call, *given)

    @cached_property
    def query(self) -> type[Query]:
        found: type[Query] = self.types.get("query", Query)
        return found

    @cached_property
    def operation_id(self) -> str:
        first, *others = self.handler.__name__.split("_")
        return first + "".join(map(str.capitalize, others))

    @cached_property
    def parameters(self) -> dict[str, int]:
        """The path parameters, with their positions."""
        names = [segment[1:-1] for segment in self.path.split("/") if segment.startswith("{")]
        return {name: place for place, name in enumerate(names)}

    @cached_property
    def scope(self) -> Literal["cluster", "ledger", "table"]:
        """What the permission is checked on."""
        if not self.path.startswith("/v1/ledgers/"):
            return "cluster"
        return "table" if "{table}" in self.path else "ledger"

    @cached_property
    def scope_names(self) -> slice:
        """Selects the path parameters for the permission check: none, ledger, or ledger and table."""
        if self.scope == "table":
            place = self.parameters["table"]  # A session's id may precede it.
            return slice(0, place + 1, place)
        return slice(1 if self.scope == "ledger" else 0)

    @cached_property
    def is_without_contents(self) -> bool:
        """Whether the route reveals no ledger contents.

        Such a route is served even before the node knows whether access control is on, because an operator
        needs it to repair a cluster without a majority.
        """
        return self.permission in ("public", "monitor") or self.shows_cluster_only

    @cached_property
    def ignored_conditions(self) -> tuple[str, ...]:
        """The headers that make a write conditional, and that this route does not read."""
        names = (IDEMPOTENCY_KEY.name, IF_MATCH.name, IF_NONE_MATCH.name, "If-Unmodified-Since")
        read = {each.name for each in self.headers}
        return () if self.method == "GET" else tuple([name for name in names if name not in read])

    @cached_property
    def writes(self) -> bool:
        return self.method != "GET" and not self.only_reads

    @cached_property
    def transacts(self) -> bool:
        """Whether a request is a single transaction of a ledger, with an id."""
        has_many = self.streams or self.path.endswith(("/batches", "/writes"))
        return self.writes and self.path.startswith("/v1/ledgers/") and not has_many


class Routes(list[Route]):
    """The routes of one resource, declared as in FastAPI:

    `@routes("GET", "/{table}", "The table.", permission="read")`.
    """

    def __init__(self, tag: str, path: str) -> None:
        """Create an empty group of routes with an OpenAPI `tag` and the common prefix `path`."""
        super().__init__()
        self._tag = tag
        self._path = path

    def __call__(
        self,
        method: str,
        path: str,
        answers: str | Mapping[int, str],
        permission: Permission,
        **options: Any,
    ) -> Callable[[HandlerType], HandlerType]:
        """Return a decorator that registers a handler as a route.

        `answers` describes success: a text for status 200, or texts by status. `options` are fields of Route.
        By default, the leader handles all requests under /v1 except GET.
        """
        if method != "GET" and self._path.startswith("/v1"):
            options.setdefault("leader", "always")

        def add(handler: HandlerType) -> HandlerType:
            meanings = {200: answers} if isinstance(answers, str) else answers
            self.append(Route(method, self._path + path, handler, self._tag, meanings, permission, **options))
            return handler

        return add


IDEMPOTENCY_KEY = Header(
    "Idempotency-Key",
    "Makes retries safe: a repeated request with the same key writes nothing and gets the first answer.",
    f"^[!-~]{{1,{limits.IDEMPOTENCY_KEY_LENGTH_MAX}}}$",
    "order-4711",
)
_ETAG = r'(W/)?"(0|[1-9][0-9]{0,15})(-[0-9a-f]{8})?"'
IF_MATCH = Header(
    "If-Match",
    'Write only if the document has this version: an ETag such as "3-1f2e3d4c", or "3" for version 3 '
    "even if the table was replaced since; a list of ETags; or * for any existing document.",
    rf"^(\*|{_ETAG}([ \t]*,[ \t]*{_ETAG})*)$",
    '"3-1f2e3d4c"',
)
IMPORT = Header(
    "Stele-Import",
    "The id of a ledger that is being imported. The request belongs to the import; only then may it change "
    "tables and indexes of the ledger.",
    "^[0-9a-f]{32}$",
    "0193b1f0a1b27c3d8e4f5a6b7c8d9e0f",
)
IF_NONE_MATCH = Header("If-None-Match", "*: write only if the document does not exist.", r"^\*$", "*")
IF_NONE_MATCH_ETAG = Header(
    "If-None-Match",
    "The ETag of the client's copy. The answer is 304 while it is current.",
    f"^{_ETAG}$",
    '"3-1f2e3d4c"',
)
