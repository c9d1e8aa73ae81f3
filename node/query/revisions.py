"""Decodes pages of revisions, with only the members that a statement uses.

A revision always has its content, and the `id` and `version` of its metadata. Other members cost the node a
hash or a read of the block, so it sends them on request.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache

from node.query.pages import Page
from stele.query.values.documents import decoded, with_types
from stele.query.values.model import Value
from stele.query.values.projection import COMPLETION, Paths, Projection, below
from stele.query.values.timestamps import Timestamp
from stele.rules.declaration import Declaration

_OF_REVISION = ("blockAddress", "hash")
_OF_METADATA = ("txTime", "txId")
_OF_AUTHOR = ("principal", "context", "context_erased")
MEMBERS = frozenset((*_OF_REVISION, *_OF_METADATA, "author"))

_time_of = lru_cache(1_024)(Timestamp.parse)
"""Parses a timestamp. It is cached because all revisions of a block share one time."""


def members_in(paths: Paths) -> frozenset[str]:
    """The optional members of a revision that are needed to read `paths`."""
    metadata = below(paths, "metadata")
    found = [each for each in _OF_REVISION if below(paths, each)]
    found += [each for each in _OF_METADATA if below(metadata, each)]
    return frozenset(found + ["author"] * any(below(metadata, each) for each in _OF_AUTHOR))


def read_revisions(page: Page, declaration: Declaration | None, projection: Projection) -> list[Value]:
    of_data = Projection(below(projection.used, "data"), below(projection.first, "data"))
    declarations = page.declarations or [declaration]
    found = decoded([each for _, each in page.documents], of_data.used, declarations[-1], "data")
    if found and "txTime" in found[0]["metadata"]:
        for each in found:
            each["metadata"]["txTime"] = _time_of(each["metadata"]["txTime"])
    for place, declared in enumerate(declarations):
        own = _declared_by(found, page.declared_by, place)
        late = with_types([each["data"] for each in own if "data" in each], declared, of_data)
        if late is not None:
            completion = _of_data(late)
            for each in own:
                each[COMPLETION] = completion
    return found


def _declared_by(revisions: list[Value], places: Sequence[int], place: int) -> list[Value]:
    return (
        [each for each, own in zip(revisions, places, strict=True) if own == place] if places else revisions
    )


def _of_data(complete: Callable[[Value], Value]) -> Callable[[Value], None]:
    def completion(revision: Value) -> None:
        complete(revision.get("data"))

    return completion
