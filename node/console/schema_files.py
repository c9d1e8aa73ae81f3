"""Recognizes the revisions in which `stele schema apply` records its progress."""

from __future__ import annotations

from typing import Annotated

import msgspec


class Progress(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The document in which `stele schema apply` records how much of one schema file it has executed."""

    file: str
    turn: int
    sha256: Annotated[str, msgspec.Meta(pattern="^([0-9a-f]{64})?$")]
    done: int
    done_hash: str
    begun: dict[str, object] | None


_DECODER: msgspec.json.Decoder[Progress | None] = msgspec.json.Decoder(Progress | None)


def progress_of(before: msgspec.Raw, after: msgspec.Raw) -> Progress | None:
    """Decode the progress record that `stele schema apply` wrote as the revision `after`.

    Returns None unless that record is a valid direct successor of the previous revision, `before`.
    """
    try:
        old, new = _DECODER.decode(before), _DECODER.decode(after)
    except msgspec.ValidationError:
        return None
    if new is None:
        return None
    old = old or Progress(new.file, 0, "", 0, "", None)
    if old.sha256 or (new.file, new.turn) != (old.file, old.turn + 1):
        return None
    stays = (new.done, new.done_hash) == (old.done, old.done_hash)
    advances = new.done == old.done + 1 and new.done_hash != old.done_hash and not new.sha256
    return new if stays or advances else None
