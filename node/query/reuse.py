"""Runs a statement of PostgreSQL's dialect with the plan of its template, which other statements share.

The constants are checked before the run. If a constant is unfit, or the template has no plan, the caller
plans the statement itself. So errors have the statement's positions, and nothing is read or numbered twice.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from node.query.execution import Prepared
from node.query.messages import StatementRequest
from stele.query.errors import QueryError
from stele.query.syntax.tokens import may_read_past

if TYPE_CHECKING:
    from stele.query.postgres.templates import Template

TEMPLATES_KEPT = 256
"""The node needs a statement's template several times, and some statements recur."""


class Shared(NamedTuple):
    """The request whose plan serves a statement: that of its template, or else its own."""

    ask: StatementRequest
    shown: str | None = None
    """The statement with its literals masked; None unless `ask` has its template."""

    def fitted(self, prepared: Prepared) -> Prepared | None:
        """Adapt the plan of `ask` to the statement; None if the statement needs its own plan."""
        if self.shown is None:
            return prepared
        if prepared.postgres is None or prepared.postgres.conversions is None:
            return None
        try:
            for index, convert in prepared.postgres.conversions:
                convert(self.ask.parameters[index])
        except QueryError:
            return None  # Planning the statement reports this error, with its position.
        return prepared._replace(shown=self.shown)


def shared(ask: StatementRequest, length_max: int) -> Shared:
    """Replace a statement of up to `length_max` characters by its template, if it has one."""
    postgres = ask.postgres
    if postgres is None or postgres.parameter_types or ask.parameters or ask.types is not None:
        return Shared(ask)
    if ask.describes or ask.is_cosigned or len(ask.statement) > length_max:
        return Shared(ask)
    if (template := _template_of(ask.statement)) is None:
        return Shared(ask)
    postgres = replace(postgres, parameter_types=template.types)
    general = replace(ask, statement=template.text, parameters=[*template.constants], postgres=postgres)
    return Shared(general, template.shown)


@lru_cache(TEMPLATES_KEPT)
def _template_of(statement: str) -> Template | None:
    # Imported on demand, like the rest of the dialect.
    from stele.query.postgres.templates import template_of

    return None if may_read_past(statement) else template_of(statement)
