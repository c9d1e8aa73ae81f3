"""Resolves a method and a raw path to a route and its decoded path parameters.

The path is split before it is decoded, so a percent-encoded slash is never a separator: it stays in its
parameter, and fails validation there. aiohttp's own dispatcher costs 40 us a request more (16,200 against
9,100 requests a second on one core with 20 routes).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from urllib.parse import unquote_to_bytes

from node.access.roles import PRINCIPAL, PRINCIPAL_RULE, PROVIDED_NAME_RULE, RESERVED, ROLES, is_provided
from node.api.edge.parameters import NUMBER_MAX
from node.api.edge.route import Call, Route
from node.config import ConfigInvalid, check_identifier
from node.problems import Problem
from stele.format.api_token import KEY_ID_PATTERN
from stele.format.errors import InvalidName, InvalidTile
from stele.format.names import check_document_key, check_index_name, check_ledger_name, check_table_name
from stele.format.tiles import parse_tile_level, parse_tile_place

PATH_SEGMENTS_MAX = 10
KNOWN_PATHS_MAX = 4_096
"""The maximum number of URL path prefixes in the router's cache."""

_BAD_ESCAPE = re.compile("%(?![0-9A-Fa-f]{2})")
_SEQ = re.compile("0|[1-9][0-9]{0,15}")
_CHUNK = re.compile("[0-9]{1,4}")
_TRANSACTION = re.compile("[0-9a-f]{32}")
_KEY_ID = re.compile(KEY_ID_PATTERN)


def _check_seq(text: str) -> str:
    if not _SEQ.fullmatch(text) or int(text) > NUMBER_MAX:
        detail = f"the number of a block is a whole number from 0 to {NUMBER_MAX}"
        raise Problem("invalid-name", detail, field="seq")
    return text


def _check_transaction(text: str) -> str:
    if not _TRANSACTION.fullmatch(text):
        raise Problem("invalid-name", "a transaction id is 32 lowercase hex digits", field="tx")
    return text


def _check_file_id(field: str, text: str) -> str:
    if not _TRANSACTION.fullmatch(text):
        raise Problem("invalid-name", f"the id of an {field} is 32 lowercase hex digits", field=field)
    return text


def _check_chunk(text: str) -> str:
    if not _CHUNK.fullmatch(text):
        raise Problem(
            "invalid-name", "the number of a chunk is a whole number of up to 4 digits", field="chunk"
        )
    return text


def _check_member(text: str) -> str:
    try:
        check_identifier("member", text)
    except ConfigInvalid as error:
        raise Problem("invalid-name", str(error), field="member") from error
    return text


def _check_principal(text: str) -> str:
    if not (PRINCIPAL.fullmatch(text) or is_provided(text)) or text in RESERVED:
        detail = f"a principal is {PRINCIPAL_RULE}; or user: or group: and {PROVIDED_NAME_RULE}"
        raise Problem("invalid-name", detail, field="principal")
    return text


def _check_role(text: str) -> str:
    if text not in ROLES:
        raise Problem("invalid-name", f"the roles are {', '.join(ROLES)}", field="role")
    return text


def _check_key_id(text: str) -> str:
    if not _KEY_ID.fullmatch(text):
        raise Problem("invalid-name", "a token is named by the 16 hex digits of its key id", field="token")
    return text


def _check_tile_level(text: str) -> str:
    try:
        return str(parse_tile_level(text))
    except InvalidTile as error:
        raise Problem("tile-unknown", str(error)) from error


def _check_tile_place(text: str) -> str:
    try:
        return str(parse_tile_place(text))
    except InvalidTile as error:
        raise Problem("tile-unknown", str(error)) from error


CHECKS: dict[str, Callable[[str], str]] = {
    "ledger": check_ledger_name,
    "table": check_table_name,
    "index": check_index_name,
    "hold": _check_seq,
    "key": check_document_key,
    "seq": _check_seq,
    "tx": _check_transaction,
    "upload": lambda text: _check_file_id("upload", text),
    "attachment": lambda text: _check_file_id("attachment", text),
    "chunk": _check_chunk,
    "member": _check_member,
    "principal": _check_principal,
    "role": _check_role,
    "token": _check_key_id,
    "tile_level": _check_tile_level,
    "tile": _check_tile_place,
    "asset": str,
    # The handlers of QLDB's API check these, and answer with QLDB's errors.
    "name": str,
    "arn": str,
    "export": str,
    "stream": str,
}

_REST = "tile"
"""The only parameter that matches the rest of a path, with slashes (C2SP tlog-tiles)."""


class _Place:
    """A node in the tree of path segments."""

    __slots__ = ("by_method", "by_segment", "parameter", "variable")

    def __init__(self) -> None:
        self.by_segment: dict[str, _Place] = {}
        self.variable: _Place | None = None
        self.parameter = ""
        self.by_method: dict[str, Route] = {}


class Router:
    def __init__(self, routes: Iterable[Route]) -> None:
        self._root = _Place()
        self._known: dict[tuple[str, str], tuple[Route, tuple[str, ...], str]] = {}
        self._known_whole: dict[tuple[str, str], tuple[Route, tuple[str, ...]]] = {}
        """Caches (route, path parameters) by (method, path), for paths that do not end in a parameter."""
        for route in routes:
            self.add(route)

    def add(self, route: Route) -> None:
        place = self._root
        for segment in route.path.split("/")[1:]:
            if segment.startswith("{"):
                if place.variable is None:
                    place.variable = _Place()
                    place.variable.parameter = segment[1:-1]
                place = place.variable
            else:
                place = place.by_segment.setdefault(segment, _Place())
        if route.method in place.by_method:
            raise ValueError(f"{route.method} {route.path} is declared twice")
        place.by_method[route.method] = route
        if route.method == "GET" and not route.streams:
            place.by_method["HEAD"] = route

    def resolve(self, call: Call, path: str) -> None:
        """Set `call.route` and `call.names`.

        Raises Problem (route-unknown, method-not-allowed, invalid-name).
        """
        # Most requests differ only in the last name, so the route of the prefix is cached.
        method, (before, _, last) = call.request.method, path.rpartition("/")
        known = self._known.get((method, before))
        if known is not None and last:
            call.route, names, parameter = known
            call.names = (*names, _decode_name(parameter, last))
            return
        if (whole := self._known_whole.get((method, path))) is not None:
            call.route, call.names = whole
            return
        call.route, found = self._walk(method, path)
        call.names = tuple([_decode_name(parameter, segment) for parameter, segment in found])
        if "tx" in call.route.parameters:
            return  # It is used for a few requests, and would evict the others.
        if not call.route.path.endswith("}"):
            if len(self._known_whole) >= KNOWN_PATHS_MAX:
                self._known_whole.clear()
            self._known_whole[method, path] = call.route, call.names
        elif found[-1][0] != _REST:
            if len(self._known) >= KNOWN_PATHS_MAX:
                self._known.clear()
            self._known[method, before] = call.route, call.names[:-1], found[-1][0]

    def _walk(self, method: str, path: str) -> tuple[Route, list[tuple[str, str]]]:
        """Return a path's route, and its path parameters as (name, percent-encoded value) pairs."""
        place = self._root
        found: list[tuple[str, str]] = []
        segments = path.split("/", PATH_SEGMENTS_MAX)[1:]
        for number, segment in enumerate(segments):
            following = place.by_segment.get(segment)
            if following is None:
                following = place.variable
                if following is None or not segment:
                    raise _route_unknown()
                if following.parameter == _REST:
                    segment = "/".join(segments[number:])
                found.append((following.parameter, segment))
            place = following
            if place.parameter == _REST:
                break
        route = place.by_method.get(method)
        if route is None:
            raise _no_route_for(method, place)
        return route, found


def _route_unknown() -> Problem:
    return Problem("route-unknown", "there is no such route; GET /docs lists all routes")


def _no_route_for(method: str, place: _Place) -> Problem:
    if not place.by_method:
        return _route_unknown()
    allowed = ", ".join(sorted(place.by_method))
    return Problem(
        "method-not-allowed", f"this route supports {allowed}, not {method}", headers={"Allow": allowed}
    )


def _decode_name(parameter: str, segment: str) -> str:
    try:
        if "%" in segment:
            segment = _unquote(segment)
        elif not segment.isascii():
            # Non-ASCII bytes arrive decoded as UTF-8, with surrogates for invalid ones.
            segment = segment.encode("utf-8", "surrogateescape").decode()
    except UnicodeDecodeError as error:
        raise Problem("invalid-name", f"{parameter} is not valid UTF-8", field=parameter) from error
    try:
        return CHECKS[parameter](segment)
    except InvalidName as error:
        raise Problem("invalid-name", str(error), field=parameter) from error


def _unquote(segment: str) -> str:
    if _BAD_ESCAPE.search(segment):
        raise Problem("invalid-name", "a '%' in an address must be followed by two hex digits")
    return unquote_to_bytes(segment.encode("utf-8", "surrogateescape")).decode()
