"""The writes that a client has sent, and the documents that they must result in."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Literal, NamedTuple

import msgspec

from stele.client.errors import Invalid, VerificationFailed
from stele.format.canonical import parse
from stele.format.errors import CanonicalError
from stele.rules.conversion import stored_document
from stele.rules.index_layout import parse_field
from stele.rules.table import TableEntry
from stele.rules.updates import Change, updated
from stele.wire.transactions import RevisionMade

Op = Literal["put", "delete", "update"]


class Sent(NamedTuple):
    """The writes of one call to one document, as JSON text.

    The new content is `data`, or else the previous revision, with `changes` applied. A delete has neither.
    `key` is None if the node chooses it. `if_version` and `if_absent` are preconditions.
    """

    table: str
    key: str | None
    data: bytes | None = None
    changes: tuple[bytes, ...] = ()
    if_version: int | None = None
    if_absent: bool = False
    may_cascade: bool = False
    """An interactive transaction has deleted the document. Only then do foreign keys write to others."""
    may_vanish: bool = False
    """The transaction has put the document before. If it is new, a delete then leaves no revision."""

    @property
    def is_delete(self) -> bool:
        return self.data is None and not self.changes

    def followed_by(self, op: Op, body: bytes) -> Sent:
        """These writes, and a later one of the same transaction."""
        if op == "update":
            return self._replace(changes=(*self.changes, body))
        later = Sent(self.table, self.key, body if op == "put" else None, may_vanish=self.data is not None)
        return later._replace(may_cascade=self.may_cascade or op == "delete")

    def payload(self, entry: TableEntry, previous: bytes, stale: Iterable[str]) -> bytes:
        """The content in its stored form. `stale` are dropped columns that the leader has removed."""
        declaration = entry.declaration
        payload = previous if self.data is None else stored_document(declaration, self.data)
        for text in self.changes:
            body = msgspec.json.decode(text, type=_Members)
            values = msgspec.json.decode(stored_document(declaration, bytes(body.set)))
            change = Change(
                tuple([(parse_field(name), _amount(bytes(each))) for name, each in body.add.items()]),
                tuple([(parse_field(name), each) for name, each in values.items()]),
                (*map(parse_field, body.remove), *[(name,) for name in stale]),
            )
            payload = updated(declaration, payload, change, entry.sql)
        return payload


class _Condition(msgspec.Struct):
    table: str = ""
    key: str = ""
    version: int | msgspec.UnsetType | None = msgspec.UNSET


class _Members(msgspec.Struct):
    """The members of a transaction, of one of its operations, or of an update."""

    operations: list[msgspec.Raw] = []
    conditions: list[_Condition] = []
    op: Op = "update"
    table: str = ""
    key: str = ""
    data: msgspec.Raw = msgspec.Raw(b"{}")
    add: dict[str, msgspec.Raw] = {}
    set: msgspec.Raw = msgspec.Raw(b"{}")
    remove: list[str] = []


def sent_in(body: bytes) -> list[Sent]:
    """The operations in a transaction's JSON text. Raises Invalid."""
    try:
        members = msgspec.json.decode(body, type=_Members)
        texts = map(bytes, members.operations)
        operations = [(text, msgspec.json.decode(text, type=_Members)) for text in texts]
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Invalid(f"this is not a transaction that can be verified: {error}") from error
    versions = {(c.table, c.key): c.version for c in members.conditions if c.version is not msgspec.UNSET}
    sent = []
    for text, each in operations:
        place = each.table, each.key
        is_conditional = place in versions
        version = versions.pop(place, None)  # It is about the state before the document's first operation.
        data = bytes(each.data) if each.op == "put" else None
        changes = (text,) if each.op == "update" else ()
        sent.append(Sent(*place, data, changes, version, if_absent=is_conditional and version is None))
    return sent


def paired(sent: Sequence[Sent], revisions: Sequence[RevisionMade]) -> tuple[list[Sent | None], list[Sent]]:
    """Return the write behind each revision, and the writes without a revision. Raises VerificationFailed.

    Revisions that foreign keys may have caused get None.
    """
    left: dict[tuple[str, str | None], list[Sent]] = {}
    for each in reversed(sent):
        left.setdefault((each.table, each.key), []).append(each)
    causes: list[Sent | None] = []
    versions: dict[tuple[str, str], int] = {}
    may_cascade = any(each.may_cascade for each in sent)
    for made in revisions:
        place = made.table, made.key
        if made.version <= versions.get(place, -1) or not (left.get(place) or may_cascade):
            raise VerificationFailed(f"version {made.version} of {made.key!r} in {made.table!r} was not sent")
        versions[place] = made.version
        causes.append(left[place].pop() if left.get(place) else None)
    return causes, [each for rest in left.values() for each in rest]


def _amount(text: bytes) -> object:
    try:
        return parse(text)[0]
    except CanonicalError:  # It has more digits than a float, so the node takes its text.
        return text.decode()
