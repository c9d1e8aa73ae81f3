"""Draws the calls of a seed. Each call has its own documents, so that its blocks can be told from others."""

from __future__ import annotations

from dataclasses import dataclass, replace
from random import Random

from chaos.calls.proxy import FAULTS

CALLS_PER_SEED = 3

EARLY_COMMITS = ("commit in the middle", "step after the end")
OWN_CONFLICTS = ("ledger for tx", "nested transact")

_SLIPS = (
    *EARLY_COMMITS,
    "commit last",
    "read after commit",
    "abort after commit",
    "raise after commit",
    "raise",
    "caught refusal",
    "caught error",
)
_FUNCTION_SLIPS = (*OWN_CONFLICTS, "unrelated outside write", "generator", "id with iterator")
_ASYNC_SLIPS = ("unawaited step", "unawaited helper", "create_task", "caught cancellation")
_ASYNC_FUNCTION_SLIPS = ("returned step",)
_SQL_SLIPS = ("caught error", "misspelt statement", "bad parameters")
_HARMLESS = ("", "commit last", "caught refusal", "unrelated outside write", "id with iterator")


@dataclass(frozen=True)
class Step:
    """A write. "put" sets the field `n` to `amount`, "delete" deletes, and the others add `amount`."""

    verb: str
    key: str
    amount: int


@dataclass(frozen=True)
class Trouble:
    """A fault of the proxy for the `target` requests after the first `skip`, once or until the deadline."""

    fault: str
    target: str
    skip: int
    lasts: bool = False
    cancels: bool = False


@dataclass(frozen=True)
class Call:
    number: int
    form: str
    steps: tuple[Step, ...]
    slip: str = ""
    troubles: tuple[Trouble, ...] = ()
    has_key: bool = False
    has_rival: bool = False
    reads_first: bool = False
    follows_advice: bool = False
    verify: bool = False

    @property
    def outside_step(self) -> Step:
        """The write that some slips make outside the transaction."""
        return Step("statement", f"{self.number}x", 1)

    @property
    def keys(self) -> list[str]:
        return sorted({each.key for each in (*self.steps, self.outside_step)})

    @property
    def must_succeed(self) -> bool:
        may_conflict = self.has_rival and self.form != "transact"
        return self.slip in _HARMLESS and not self.troubles and not may_conflict


@dataclass(frozen=True)
class Plan:
    is_async: bool
    signs: bool
    verifies: bool
    calls: tuple[Call, ...]


def draw(seed: int, *, can_verify: bool) -> Plan:
    rng = Random(seed)
    is_async, signs = rng.random() < 0.55, rng.random() < 0.15
    calls = tuple(_call(rng, number, is_async, signs) for number in range(CALLS_PER_SEED))
    verifies = signs and rng.random() < 0.5
    if rng.random() < 0.5 and can_verify:
        return Plan(
            is_async, signs, True, tuple(replace(each, verify=_is_verifiable(each, signs)) for each in calls)
        )
    return Plan(is_async, signs, verifies, calls)


def _is_verifiable(call: Call, signs: bool) -> bool:
    """The client knows what a statement writes only if it signs that."""
    if any(each.verb == "statement" for each in call.steps):
        return signs and call.form == "transact"
    return call.form not in ("begin", "write_many")


def _call(rng: Random, number: int, is_async: bool, signs: bool) -> Call:
    weights = {"transact": 10, "begin": 3, "write": 1, "write_with_reads": 1, "single": 3}
    if not signs:
        weights["write_many"] = 1
    if not signs and not is_async:
        weights |= {"sql_transaction": 3, "sql_executemany": 2, "sql_autocommit": 1}
    (form,) = rng.choices(list(weights), list(weights.values()))
    steps, slips = _steps(rng, number, form, signs), _slips(form, is_async)
    slip = rng.choice(slips) if slips and rng.random() < 0.55 else ""
    if signs and slip == "unrelated outside write":
        slip = ""  # That write needs an idempotency key, which a signed statement cannot have.
    if slip == "id with iterator":
        return Call(number, form, steps, slip)  # A justified rerun would exhaust the iterator, too.
    takes_key = not (signs and form == "single" and steps[0].verb == "statement")
    return Call(
        number,
        form,
        steps,
        slip,
        _troubles(rng, slip, is_async, has_session=bool(slips)),
        has_key=rng.random() < 0.3 and takes_key,
        has_rival=rng.random() < 0.2,
        reads_first=rng.random() < 0.5,
        follows_advice=slip in ("", "commit last") and rng.random() < 0.5,
    )


def _slips(form: str, is_async: bool) -> tuple[str, ...]:
    if form == "transact":
        return _SLIPS + _FUNCTION_SLIPS + (_ASYNC_SLIPS + _ASYNC_FUNCTION_SLIPS if is_async else ())
    if form == "begin":
        return _SLIPS + (_ASYNC_SLIPS if is_async else ())
    return _SQL_SLIPS if form in ("sql_transaction", "sql_executemany") else ()


def _steps(rng: Random, number: int, form: str, signs: bool) -> tuple[Step, ...]:
    verbs = ["put"] if signs else ["put", "update"]
    names = rng.choices("ab", k=rng.randint(2, 4))
    if form.startswith("write"):
        names = ["a", "b"]
    else:
        verbs.append("statement")
    if form in ("single", "sql_autocommit"):
        names = ["a"]
    if form.startswith("sql"):
        verbs = ["statement"]
    if form == "write_with_reads":
        verbs = ["update"]
    steps = [Step(rng.choice(verbs), f"{number}{name}", 10**place) for place, name in enumerate(names)]
    if "put" in verbs and rng.random() < 0.2:
        steps[-1] = Step("delete", f"{number}d", 0)
    return tuple(steps)


def _troubles(rng: Random, slip: str, is_async: bool, *, has_session: bool) -> tuple[Trouble, ...]:
    if slip == "caught cancellation":
        return (Trouble(rng.choice(["drop-response", "late"]), "step", 0, cancels=True),)
    if slip == "caught error":
        return (Trouble(rng.choice(list(FAULTS)), rng.choice(["step", "any"]), rng.randrange(2)),)
    troubles = []
    for _ in range(rng.choice([0, 0, 0, 1] if slip else [0, 1, 1, 1, 2])):
        fault = rng.choice(list(FAULTS) if rng.random() < 0.6 else ["repeat", "late", "drop-response"])
        target = rng.choice(["commit", "commit", "step", "step", "any"]) if has_session else "commit"
        skip = rng.randrange({"commit": 1, "step": 2, "any": 5}[target])
        troubles.append(Trouble(fault, target, skip, rng.random() < 0.25, is_async and rng.random() < 0.1))
    return tuple(troubles)
