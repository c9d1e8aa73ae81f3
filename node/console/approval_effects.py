"""What a request for approval changes, as far as the reader may see it."""

from __future__ import annotations

from typing import NamedTuple

import msgspec
from msgspec import UNSET, UnsetType

from node.api.edge.route import Call
from node.console.attachments import attachments_of
from node.console.contents import Changes, compare
from node.console.own_api import OwnApi, Refused
from stele.client.erasure.plans import has_version
from stele.wire.attachments import Attachment


class _Demanded(msgspec.Struct):
    """An approval rule: how many signatures an operation needs, and the public keys that may sign."""

    operation: str
    required: int
    approvers: list[str]


class Waiting(msgspec.Struct):
    """A change that waits for approval, as the API returns it. `data` and `rules` stay JSON text."""

    id: str
    op: str
    table: str
    table_id: str
    by: str
    at: str
    expires: str
    statement: str
    demanded: list[_Demanded]
    signers: list[str]
    missing: int
    key: str | None = None
    version: int | None = None
    salt: str | None = None
    data: msgspec.Raw | UnsetType = UNSET
    versions: list[tuple[int, int]] | None = None
    reason: str | None = None
    rules: msgspec.Raw | UnsetType = UNSET
    since: int | None = None
    nonce: str | None = None
    withheld: list[str] = []
    obstacle: str | None = None


class _Document(msgspec.Struct):
    version: int
    data: msgspec.Raw


class _Rules(msgspec.Struct):
    rules: msgspec.Raw
    since: int | None


class Effects(NamedTuple):
    """The effects of a request on the present document or rules.

    `changes` is None if there is nothing to compare, or too much. `ends_current`: the request deletes or
    erases the present version. `files` go with an erasure. `is_outdated`: the request was made for a version
    or for rules that have been replaced.
    """

    current: _Document | None = None
    changes: Changes | None = None
    ends_current: bool = False
    files: tuple[Attachment, ...] = ()
    is_outdated: bool = False


async def effects_on_rules(call: Call, api: OwnApi, request: Waiting, wanted: msgspec.Raw) -> Effects:
    """Compare a table's rules with `wanted`, by operation. Raises Refused."""
    path = ("ledgers", call.names[0], "tables", request.table, "approval-rules")
    present: _Rules = await api.get(call, *path, kind=_Rules)
    changes = compare(_by_operation(present.rules), _by_operation(wanted))
    return Effects(changes=changes, is_outdated=present.since != request.since)


def _by_operation(rules: msgspec.Raw) -> msgspec.Raw:
    """Convert a JSON list of approval rules to `{operation: {"required": …, "approvers": …}}`."""
    found = msgspec.json.decode(rules, type=list[_Demanded])
    by_operation = {
        each.operation: {"required": each.required, "approvers": each.approvers} for each in found
    }
    return msgspec.Raw(msgspec.json.encode(by_operation, order="sorted"))


async def effects_on_document(call: Call, api: OwnApi, request: Waiting, key: str) -> Effects:
    """Compare the present document with a put, delete or erasure. Raises Refused."""
    path = ("ledgers", call.names[0], "tables", request.table, "documents", key)
    current: _Document | None = None
    try:
        current = found = await api.get(call, *path, kind=_Document)
        newest = found.version
    except Refused as refused:
        if refused.slug not in ("not-found", "gone", "erased"):
            raise
        newest = refused.members.get("current_version")
    if request.versions is not None:
        files = await attachments_of(call, api, path)
        return Effects(
            current,
            ends_current=current is not None and has_version(request.versions, current.version),
            files=tuple([each for each in files if has_version(request.versions, each.version)]),
        )
    return Effects(
        current,
        None if current is None or request.data is UNSET else compare(current.data, request.data),
        ends_current=current is not None and request.op == "delete",
        is_outdated=newest is not None and request.version != newest + 1,
    )
