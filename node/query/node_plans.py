"""The statements that workers have found cheap, and their plans for runs in the node's process."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping
from time import monotonic, thread_time
from typing import NamedTuple, TypeVar

from msgspec import msgpack

from node.query.codec import CodecName
from node.query.cost_limits import STATEMENT_LENGTH_MAX, TooCostly, ValueBudget, cheap_names
from node.query.execution import REFUSED, Prepared, prepare
from node.query.messages import Postgres, StatementRequest
from node.query.reuse import Shared, shared
from stele.query.syntax.schema import Table

STATEMENTS_KEPT = 1_024
PLANS_KEPT = 256

PLANNING_SHARE = 0.02
PLANNING_BURST_S = 0.01
"""The planning time that the node may spend in a burst, beyond its steady rate of PLANNING_SHARE."""

SCHEMAS_SIZE_BYTES_MAX = 4 << 10
"""The size limit for the declarations and indexes of the tables that a statement names."""

PARAMETERS_SIZE_BYTES_MAX: Mapping[CodecName, int] = {"json": 2 << 10, "ion": 512}

_Text = tuple[str, CodecName, Postgres | None]
_PlanKey = tuple[str, tuple[Table, ...], CodecName, bool, Postgres | None]
_Key = TypeVar("_Key")
_Kept = TypeVar("_Kept")


class Admitted(NamedTuple):
    """A statement that may run in the node. `names` are its case-folded possible table names."""

    general: Shared
    names: frozenset[str]

    @property
    def ask(self) -> StatementRequest:
        """The request to run in the node. A worker and the log of reads need the original request."""
        return self.general.ask


class NodePlans:
    """Remembers cheap statements, and plans them within a budget of the event loop's time."""

    def __init__(self) -> None:
        self._names: OrderedDict[_Text, frozenset[str]] = OrderedDict()
        self._plans: OrderedDict[_PlanKey, Prepared | None] = OrderedDict()
        self._planning_paid_s = 0.0
        """The monotonic time at which the budget for planning (PLANNING_SHARE) is full again."""

    def admit(self, ask: StatementRequest, names: frozenset[str]) -> None:
        """Remember a statement that a worker found cheap, so that the node plans its next run.

        `names` are the statement's identifiers that may be table names.
        """
        if len(ask.statement) <= STATEMENT_LENGTH_MAX:  # The worker may have judged a shorter template.
            _keep(self._names, _shared(ask)[1], names, STATEMENTS_KEPT)

    def dismiss(self, ask: StatementRequest) -> None:
        """Send a statement straight to a worker, until a worker finds it cheap again."""
        self._names.pop(_shared(ask)[1], None)

    def admitted(self, ask: StatementRequest) -> Admitted | None:
        """Find a statement among the cheap ones; None if it needs a worker. Ignores `ask.tables`."""
        general, text = _shared(ask)
        names = self._names.get(text)
        if names is None or _has_long_parameters(general.ask):
            return None
        self._names.move_to_end(text)
        return Admitted(general, names)

    def prepared(self, admitted: Admitted, schemas: tuple[Table, ...]) -> Prepared | None:
        """The plan with which to run `admitted.ask`; None if the statement needs a worker.

        `schemas` are the tables among `admitted.names`, with the client's grants and without statistics.
        """
        general = admitted.general
        prepared = self._prepared(general.ask, schemas)
        try:
            if general.shown is not None:  # A short constant can be a huge number.
                ValueBudget().spend(general.ask.parameters)
        except TooCostly:
            return None
        return prepared and general.fitted(prepared)

    def _prepared(self, ask: StatementRequest, schemas: tuple[Table, ...]) -> Prepared | None:
        key = ask.statement, schemas, ask.codec, ask.strict, ask.postgres
        if key in self._plans:
            self._plans.move_to_end(key)
            return self._plans[key]
        now_s = monotonic()
        if self._planning_paid_s - now_s > PLANNING_BURST_S / PLANNING_SHARE:
            return None
        if len(msgpack.encode(schemas)) > SCHEMAS_SIZE_BYTES_MAX:
            return None
        began_s = thread_time()
        prepared: Prepared | None
        try:
            prepared = prepare(*key)
        except REFUSED:
            prepared = None  # A worker reports the error, with hints from all tables.
        # The worker's verdict may be for other tables, with other indexes.
        if prepared is not None and cheap_names(ask.statement, prepared.plan) is None:
            prepared = None
        self._planning_paid_s = max(self._planning_paid_s, now_s) + (thread_time() - began_s) / PLANNING_SHARE
        _keep(self._plans, key, prepared, PLANS_KEPT)
        return prepared


def _shared(ask: StatementRequest) -> tuple[Shared, _Text]:
    general = shared(ask, STATEMENT_LENGTH_MAX)
    return general, (general.ask.statement, ask.codec, general.ask.postgres)


def _has_long_parameters(ask: StatementRequest) -> bool:
    return len(msgpack.encode((ask.parameters, ask.types))) > PARAMETERS_SIZE_BYTES_MAX[ask.codec]


def _keep(cache: OrderedDict[_Key, _Kept], key: _Key, value: _Kept, count_max: int) -> None:
    cache[key] = value
    if len(cache) > count_max:
        cache.popitem(last=False)
