"""Everything that one seed has made: copies of the ledger, what users keep outside them, and violations."""

from __future__ import annotations

import inspect
import pickle
import random
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from chaos.lab.clock import Clock
from chaos.lifecycle.age_key import key_of
from chaos.lifecycle.nodes import Node
from chaos.lifecycle.outcome import Outcome
from chaos.lifecycle.state import File, State
from chaos.model.ledgers import Ledger, Table
from stele.client import BlockingLedger, Change, Conflict, ConstraintViolation, ErasurePlan, NotFound
from stele.rules.declaration import Declaration
from stele.wire.access import Role

T = TypeVar("T")

IS_0_3_OR_LATER = hasattr(Declaration(), "references")
"""An earlier release is tested without references, reverts and expiry."""
CAN_VERIFY_WRITES = "verify" in inspect.signature(BlockingLedger.write).parameters

LEDGER = "shop"
OPEN_TABLE, WRITE_ONCE_TABLE = "people", "invoices"
"""Restricted roles have only OPEN_TABLE. It is never dropped, because that would end its stream."""
TABLES = (OPEN_TABLE, "orders", WRITE_ONCE_TABLE)
REFERENCED_TABLE = "accounts"
"""Its field `login` is its primary key, and the field `account` of OPEN_TABLE references it."""
OWNERS = ("ada", "bob", "cyd")
KEYS = ("ada.1", "ada.2", "bob.1")
FILE_NAMES = ("a.pdf", "ab.pdf")
KEEP_DAYS = 30
"""Of retentions and tokens. Fewer days pass in a seed."""


class Impossible(Exception):
    """The present state has nothing that the step could work on."""


class Copy:
    """The ledger in one cluster, with its model and an administrator's verifying client."""

    def __init__(self, node: Node, past: Sequence[bytes]) -> None:
        self.node, self.past = node, [*past]
        self.state = self.state_at(-1) if past else State(Ledger(LEDGER, "", "", protected=True))
        self.policies: list[str] = []
        """The cluster's trust policies, oldest first."""
        self.cleared_size = 0
        """The number of blocks whose erasures have been waited for."""
        self.is_expiry_paused = False
        self.lost_holds: list[tuple[str, dict[str, Any]]] = []
        """The holds of former copies that nobody has released or placed again, with their table ids."""

    def place_hold(self, table: str, terms: dict[str, Any]) -> int:
        """Place a hold even if it has no contents to keep, and return its id. A release may be under test."""
        if "future" in inspect.signature(self.ledger.place_hold).parameters:
            terms = terms | {"future": True}
        return self.ledger.place_hold(table, **terms).id

    def connect(self) -> None:
        """Makes a policy of the cluster's present keys, and a client with it."""
        self.policy = self.node.stele("policy", "make", "$system")
        self.policies.append(self.policy)
        self.client = self.node.client(self.policy)
        self.ledger = self.client.ledger(LEDGER)
        self._restricted: dict[Role, BlockingLedger] = {}

    def restricted(self, role: Role) -> BlockingLedger:
        """The ledger for a principal who has only this role on OPEN_TABLE."""
        if role not in self._restricted:
            token = self.client.create_token(role, datetime.now(UTC) + timedelta(days=KEEP_DAYS))
            self.client.add_grant(role, role, ledger=LEDGER, table=OPEN_TABLE)
            self._restricted[role] = self.node.client(self.policy, token).ledger(LEDGER)
        return self._restricted[role]

    def remember(self) -> None:
        """Adds the present state to `past`, for restores and reads of earlier blocks."""
        self.state.ledger.last = self.ledger.info().size - 1
        self.past.append(pickle.dumps(self.state))

    def state_at(self, index: int) -> State:
        state: State = pickle.loads(self.past[index])  # noqa: S301
        return state


class Backup(NamedTuple):
    folder: Path
    cluster: str
    log_key: bytes
    past: list[bytes]
    policies: list[str]


class Proof(NamedTuple):
    """A receipt or an erasure list, with the policy of its time."""

    text: bytes
    policy: str


@dataclass
class Consumer:
    """What a stream has delivered and not erased: marks by table, key and version."""

    position: str | None = None
    marks: dict[tuple[str, str, int], str] = field(default_factory=dict)

    def take(self, change: Change) -> None:
        self.position = change.position
        self.marks |= {(r.table, r.key, r.version): r.data["note"] for r in change.revisions if r.data}
        if change.context:
            self.marks["_stele_contexts", change.tx, 0] = change.context["why"]
        if erasure := change.erasure:
            for version in (n for low, high in erasure.versions for n in range(low, high + 1)):
                self.marks.pop((erasure.table, erasure.key, version), None)


class World:
    def __init__(self, folder: Path, outcome: Outcome, stack: ExitStack, clock: Clock) -> None:
        self.folder, self.outcome, self._stack = folder, outcome, stack
        self._clock = clock
        self.begin_day(0)
        self.rng = random.Random(outcome.seed)
        self.marks: list[str] = []
        self.files: list[File] = []
        self.age_key = key_of(outcome.seed, folder)
        self.backup: Backup | None = None
        self.receipts: list[Proof] = []
        self.lists: list[Proof] = []
        self.listed: set[str] = set()
        """What the lists prove to be erased, as `State.erased` names it."""
        self.pending: dict[tuple[str, bool], ErasurePlan] = {}
        """Plans that have kept contents, by their selection."""
        self.consumer = Consumer()
        self.source: Copy | None = None
        """The source of the latest move."""
        self._nodes = 0
        self.live = self.new_cluster([])

    def begin_day(self, day: int) -> None:
        """Sets the wall clock of all nodes, clients and commands so many days ahead."""
        self.day = day
        self._clock.set(timedelta(days=day).total_seconds())

    def new_node(self, cluster: str | None = None, log_key: bytes | None = None) -> Node:
        self._nodes += 1
        node = Node(self.folder / f"n{self._nodes}", cluster or f"c{self._nodes}", log_key)
        return self._stack.enter_context(closing(node))

    def new_cluster(self, past: Sequence[bytes]) -> Copy:
        copy = Copy(self.new_node(), past)
        copy.node.start()
        copy.connect()
        return copy

    def mark(self, kind: str) -> str:
        self.marks.append(f"{kind}-{len(self.marks)}-mark")
        return self.marks[-1]

    def pick(self, among: Sequence[T]) -> T:
        if not among:
            raise Impossible
        return self.rng.choice(among)

    def chance(self, share: float) -> bool:
        return self.rng.random() < share

    def active_table(self) -> Table:
        return self.pick([each for each in self.live.state.ledger.tables if each.dropped is None])

    def say(self, text: str) -> None:
        self.outcome.lines.append(text)

    def violated(self, kind: str, what: str) -> None:
        """Records the first violation of each kind. The seed goes on."""
        if kind not in self.outcome.violations:
            self.outcome.violations[kind] = what
            self.say(f"VIOLATED: {kind}: {what}")

    def expect(self, kind: str, where: str, found: object, wanted: object) -> None:
        if found != wanted:
            self.violated(kind, f"{where}: found {found!r:.500}, expected {wanted!r:.500}")

    def attempt(self, what: str, problems: set[str], call: Callable[[], T]) -> T | None:
        """Makes a request that must fail exactly if there are `problems`. Returns None if it is refused."""
        try:
            result = call()
        except (Conflict, ConstraintViolation, NotFound) as error:
            self.say(f"  refused: {error.slug}")
            if error.slug not in problems:
                self.violated(f"{what} is accepted when the rules allow it", str(error))
            return None
        if problems:
            self.violated(f"{what} is refused when the rules forbid it", f"expected {sorted(problems)}")
        return result
