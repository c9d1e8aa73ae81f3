"""The statements that workers have found cheap, and their plans for runs in the node's process."""

from __future__ import annotations

from collections.abc import Mapping
from time import monotonic, thread_time
from typing import NamedTuple

from msgspec import msgpack

from node.query.codec import CodecName
from node.query.cost_limits import STATEMENT_LENGTH_MAX, TooCostly, ValueBudget, cheap_names
from node.query.execution import REFUSED, Prepared, prepare
from node.query.messages import Postgres, StatementRequest
from node.query.reuse import PlanKey, Shared, shared
from stele.common.sized_cache import SizedCache, size_of
from stele.query.syntax.schema import Table

NAMES_SIZE_BYTES_MAX = 2 << 20
PLANS_SIZE_BYTES_MAX = 16 << 20

PLANNING_SHARE = 0.02
PLANNING_BURST_S = 0.01
"""The planning time that the node may spend in a burst, beyond its steady rate of PLANNING_SHARE."""

SCHEMAS_SIZE_BYTES_MAX = 4 << 10
"""The size limit for the declarations and indexes of the tables that a statement names."""

PARAMETERS_SIZE_BYTES_MAX: Mapping[CodecName, int] = {"json": 2 << 10, "ion": 512}

_Text = tuple[str, CodecName, Postgres | None]


class Admitted(NamedTuple):
    """A statement that may run in the node. `names` are its case-folded possible table names."""

    general: Shared
    names: frozenset[str]


class NodePlans:
    """Remembers cheap statements, and plans them within a budget of the event loop's time."""

    def __init__(self) -> None:
        self._names: SizedCache[_Text, frozenset[str]] = SizedCache(NAMES_SIZE_BYTES_MAX)
        self._plans: SizedCache[PlanKey, tuple[Prepared | None]] = SizedCache(PLANS_SIZE_BYTES_MAX)
        self._planning_paid_s = 0.0
        """The monotonic time at which the budget for planning (PLANNING_SHARE) is full again."""

    def admit(self, ask: StatementRequest, names: frozenset[str]) -> None:
        """Remember a statement that a worker found cheap, so that the node plans its next run.

        `names` are the statement's identifiers that may be table names.
        """
        if len(ask.statement) <= STATEMENT_LENGTH_MAX:  # The worker may have judged a shorter template.
            _, text = _shared(ask)
            if self._names.get(text) != names:
                self._names.put(text, names)

    def dismiss(self, ask: StatementRequest) -> None:
        """Send a statement straight to a worker, until a worker finds it cheap again."""
        self._names.discard(_shared(ask)[1])

    def admitted(self, ask: StatementRequest) -> Admitted | None:
        """Find a statement among the cheap ones; None if it needs a worker. Ignores `ask.tables`."""
        general, text = _shared(ask)
        # Most new shapes are not cheap, so parsing them leaves half of the budget for plans.
        if (names := self._names.get(text)) is None and self._may_spend(PLANNING_BURST_S / 2):
            began_s = thread_time()
            general, text = _shared(ask, may_parse=True)
            names = self._names.get(text)
            self._pay(began_s)
        if names is None or _has_long_parameters(general.ask):
            return None
        return Admitted(general, names)

    def prepared(self, admitted: Admitted, schemas: tuple[Table, ...]) -> Prepared | None:
        """The plan with which to run `admitted.general.ask`; None if the statement needs a worker.

        `schemas` are the tables among `admitted.names`, with the client's grants and without statistics.
        """
        general = admitted.general
        prepared = self._prepared(general.plan_key(schemas))
        try:
            if general.shown is not None:  # A short constant can be a huge number.
                ValueBudget().spend(general.ask.parameters)
        except TooCostly:
            return None
        return prepared and general.fitted(prepared)

    def _prepared(self, key: PlanKey) -> Prepared | None:
        if (known := self._plans.get(key)) is not None:
            return known[0]
        statement, schemas, *_ = key
        if not self._may_spend(PLANNING_BURST_S) or len(msgpack.encode(schemas)) > SCHEMAS_SIZE_BYTES_MAX:
            return None
        began_s = thread_time()
        prepared: Prepared | None
        try:
            prepared = prepare(*key)
        except REFUSED:
            prepared = None  # A worker reports the error, with hints from all tables.
        # The worker's verdict may be for other tables, with other indexes.
        if prepared is not None and cheap_names(statement, prepared.plan) is None:
            prepared = None
        self._plans.put(key, (prepared,), size_of(key) + (prepared.plan.size_bytes if prepared else 0))
        self._pay(began_s)
        return prepared

    def _may_spend(self, burst_s: float) -> bool:
        return self._planning_paid_s - monotonic() <= burst_s / PLANNING_SHARE

    def _pay(self, began_s: float) -> None:
        """Charge the budget with the processor time since `began_s`."""
        spent_s = thread_time() - began_s
        self._planning_paid_s = max(self._planning_paid_s, monotonic()) + spent_s / PLANNING_SHARE


def _shared(ask: StatementRequest, *, may_parse: bool = False) -> tuple[Shared, _Text]:
    general = shared(ask, STATEMENT_LENGTH_MAX, may_parse=may_parse)
    return general, (general.ask.statement, ask.codec, general.ask.postgres)


def _has_long_parameters(ask: StatementRequest) -> bool:
    return len(msgpack.encode((ask.parameters, ask.types))) > PARAMETERS_SIZE_BYTES_MAX[ask.codec]
