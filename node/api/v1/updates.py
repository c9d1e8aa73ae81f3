"""Partial updates of documents: validates the requested changes, and encodes the results for responses."""

from __future__ import annotations

from functools import lru_cache

import msgspec

from node.api.edge.answers import declared_types_member, encode
from node.api.v1.schemas import ChangeBody
from node.problems import Problem
from stele.rules.index_layout import IndexInvalid, parse_field
from stele.rules.updates import Change, fault_of
from storage.commands import Operation
from storage.outcomes import Committed, Updated
from storage.store import Store

_PATHS_CACHED = 4_096
_path_of = lru_cache(_PATHS_CACHED)(parse_field)


def change_of(body: ChangeBody, field: str = "") -> bytes:
    """Validate and encode an update's add, set and remove. Raises Problem (invalid-field).

    `field` is the update's path in the request body, for error messages.
    """
    try:
        change = Change(
            tuple([(_path_of(name), amount) for name, amount in body.add.items()]) if body.add else (),
            tuple([(_path_of(name), value) for name, value in body.set.items()]) if body.set else (),
            tuple(map(_path_of, body.remove)) if body.remove else (),
        )
        fault = fault_of(change)
    except IndexInvalid as error:
        fault = str(error)
    if fault is not None:
        raise Problem("invalid-field", f"{field}: {fault}" if field else fault, field=field or msgspec.UNSET)
    return encode(change)


def new_values(store: Store, ledger: str, block: Committed, index: int, operation: Operation) -> bytes:
    """The JSON fragment `,"data":…,"types":…` of an updated document; empty if the content is gone."""
    if isinstance(block, Updated):
        payload, declaration = block.documents[index], store.declaration(ledger, operation.table)
    else:  # The request is a repeated one.
        view = store.view_if_present(ledger, block.seq)
        found = None if view is None else view.version(operation.table, operation.key, block.versions[index])
        payload = b"" if found is None or found.erased_by is not None else found.payload
        table = None if view is None else view.table(operation.table)
        declaration = None if table is None else table.declaration
    return b',"data":' + payload + declared_types_member(declaration) if payload else b""
