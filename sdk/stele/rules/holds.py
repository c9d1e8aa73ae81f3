"""Conceal the terms (author, reason, scope) of legal holds.

Receipts include a table's catalogue entry, and would otherwise reveal these terms to outsiders.

The catalogue entry has only a placeholder hold with a salted hash of the terms. The terms and the salt are in
the metadata ("information") of the block that placed the hold. Placeholder and metadata use formats that
verifiers of earlier releases accept (docs/reference/formats.md).
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from hashlib import sha256

import msgspec
from msgspec.structs import replace

from stele.format.canonical import canonicalize
from stele.format.hold import Hold
from stele.rules.errors import RuleBroken

_NO_KEY = "/"
"""The document key in the placeholder for a legal hold whose real scope is hidden.

No document has this key, so verifiers of earlier releases refuse no erasure because of the placeholder.
"""

_parse_reason = re.compile("concealed [0-9a-f]{64}(?:, replaces ([1-9][0-9]{0,15}))?").fullmatch
_VERB = "HOLD "


class _Terms(msgspec.Struct, omit_defaults=True, forbid_unknown_fields=True):
    by: str
    reason: str
    key: str | None = None
    prefix: str | None = None


class _Opening(msgspec.Struct):
    salt: str = msgspec.field(name="digest")
    text: str


class _Information(msgspec.Struct):
    statements: tuple[_Opening]


def is_concealed(hold: Hold) -> bool:
    """Whether a hold in the catalogue is only a placeholder that hides the real terms.

    The placeholder covers no document; `open_hold` returns the real hold.
    """
    return hold.key == _NO_KEY and _parse_reason(hold.reason) is not None


def replaced_id(hold: Hold) -> int | None:
    """The id of the legal hold that `hold` replaces, or None.

    A hold stored in clear text can be replaced by a copy that stores only a hash of author, reason and scope.
    """
    found = _parse_reason(hold.reason) if hold.key == _NO_KEY else None
    return int(found[1]) if found and found[1] else None


def is_replaced(hold: Hold, staying: Iterable[Hold]) -> bool:
    """Whether one of the remaining legal holds, `staying`, is a concealed (hashed) copy of `hold`.

    The data then stays protected, so removing `hold` needs no signatures.
    """
    return any(replaced_id(each) == hold.id for each in staying)


def conceal(hold: Hold, salt: str, replaces: int | None = None) -> Hold:
    """Make the stand-in that hides a hold's terms behind a salted commitment. `salt` is in hex."""
    commitment = sha256(opening_of(hold, salt)).hexdigest()
    reason = f"concealed {commitment}" + ("" if replaces is None else f", replaces {replaces}")
    return replace(hold, by="", reason=reason, key=_NO_KEY, prefix=None)


def opening_of(hold: Hold, salt: str) -> bytes:
    """Encode a legal hold's author, reason, scope and salt as JSON metadata for the block that places it.

    The result omits the block's own author (`by`).
    """
    terms = canonicalize(msgspec.to_builtins(_Terms(hold.by, hold.reason, hold.key, hold.prefix)))
    return canonicalize({"statements": [{"digest": salt, "text": _VERB + terms.decode()}]})


def stands_for(recorded: Hold, hold: Hold, salt: str | None) -> bool:
    """Whether the catalogue's `recorded` equals `hold`, or is `hold` concealed with `salt`."""
    if not is_concealed(recorded):
        return recorded == hold
    return salt is not None and recorded == conceal(hold, salt, replaced_id(recorded))


def open_hold(stand_in: Hold, information: bytes) -> tuple[Hold, str]:
    """Recover a legal hold from `stand_in`, which has only a salted hash of its author, reason and scope.

    `information` is the metadata of the block that placed the hold. Returns (hold, salt). Raises RuleBroken.
    """
    try:
        (opening,) = msgspec.json.decode(information, type=_Information).statements
        terms = msgspec.json.decode(opening.text.removeprefix(_VERB), type=_Terms)
    except msgspec.MsgspecError as error:
        raise RuleBroken("malformed", f"the block of hold {stand_in.id} lacks its terms") from error
    hold = replace(stand_in, by=terms.by, reason=terms.reason, key=terms.key, prefix=terms.prefix)
    if not stands_for(stand_in, hold, opening.salt):
        raise RuleBroken("malformed", f"the terms of hold {stand_in.id} do not match its commitment")
    return hold, opening.salt
