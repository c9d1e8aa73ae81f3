"""Refuse a filter or a total that would skip a stored value which it cannot read."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from node.api.edge.route import Call
from node.console.contents import preview
from node.console.filters import FOR_CODES, Filter, Needs
from node.console.own_api import OwnApi
from node.console.statements import ask
from node.problems import Problem
from stele.common.amounts import amount_of
from stele.query.syntax.tokens import PERMISSIVE


class _Unfit(msgspec.Struct):
    id: str
    found: msgspec.Raw


class Searched(NamedTuple):
    """Documents as of block `seq`: `source` is the FROM and WHERE that name their revisions `r`.

    `narrowing` is the part of the form that can leave a document out.
    """

    ledger: str
    seq: int
    source: str
    parameters: Sequence[object]
    narrowing: str


async def check_values(
    call: Call, api: OwnApi, searched: Searched, field: str, paths: Sequence[str], use: Filter | Needs
) -> None:
    """Raise Problem if the field, at any of `paths`, has a value that a filter or a total cannot read."""
    needs, verb = (use.needs, "compared") if isinstance(use, Filter) else (use, "totalled")
    if needs is None:
        return
    for path in paths:
        # A text that is spelled as it was typed has been understood.
        matches, values = (
            use._replace(is_negated=False).where([path]) if isinstance(use, Filter) else ("FALSE", [])
        )
        unfit = f"{needs.unmet(path)} AND {matches} IS NOT TRUE"
        text = f"{PERMISSIVE}SELECT r.metadata.id, {path} AS found FROM {searched.source} AND {unfit} LIMIT 1"  # noqa: S608
        parameters = [*searched.parameters, *values]
        answer = await ask(
            call, api, _Unfit, text, parameters, ledger=searched.ledger, as_of_seq=searched.seq
        )
        for each in answer.rows:
            shown = preview(each.found).text
            may_be_code = needs.allows_codes and shown[0] == '"' and amount_of(shown.strip('"')) is None
            detail = (
                f"{field} cannot be {verb}: document “{each.id}” has {shown} in it, which cannot be read as "
                f"{needs.noun}. Correct that document, or leave it out with {searched.narrowing}."
            )
            raise Problem("query-invalid", f"{detail} {FOR_CODES}" if may_be_code else detail)
