"""Verify a saved receipt with the keys that a policy file names as former ones.

No other module gives these keys any effect, so they never count for a live read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Final, Generic, TypeVar

from stele.verify.errors import Malformed, OtherKeys
from stele.verify.note import open_note
from stele.verify.policy import TrustPolicy

ROTATION_GRACE_S: Final = 300
"""How long keys count after their replacement: nodes adopt new keys a moment later, and clocks differ."""

T = TypeVar("T")


class ReplacedKeys(OtherKeys):
    """A receipt that former keys have signed, and that is dated after their replacement."""

    likely_cause = (
        "A client with an outdated policy, or a wrong clock, has this effect, and so has a forgery with "
        "former keys: ask for a new receipt, made with this policy"
    )


@dataclass(frozen=True, slots=True)
class Accepted(Generic[T]):
    """A verification's result and trust policy. If old keys were needed, `replaced_at` is when they ended."""

    result: T
    policy: TrustPolicy
    replaced_at: str | None = None


def with_former_keys(
    policy: TrustPolicy,
    check: Callable[[TrustPolicy], T],
    dates: Callable[[T], tuple[str, Iterable[str | None]]],
) -> Accepted[T]:
    """Run `check` with the present keys, then with each set of former keys, until their signatures suffice.

    `dates` gives a result's signed checkpoint and the times of its blocks. Raises what `check` raises for the
    present keys, or ReplacedKeys.
    """
    try:
        return Accepted(check(policy), policy)
    except OtherKeys as error:
        failure = error
    for replaced_at, former in former_policies(policy):
        try:
            result = check(former)
        except OtherKeys:
            continue
        note, times = dates(result)
        signatures = open_note(note, former.for_origin(note.partition("\n")[0]).keys).signatures
        times_s = [*(each.timestamp_s or 0 for each in signatures), *map(_seconds, filter(None, times))]
        if max(times_s) <= _seconds(replaced_at) + ROTATION_GRACE_S:
            return Accepted(result, former, replaced_at)
        if not isinstance(failure, ReplacedKeys):
            failure = ReplacedKeys(f"the receipt is dated after its keys were replaced, at {replaced_at}")
    raise failure


def former_policies(policy: TrustPolicy) -> Iterator[tuple[str, TrustPolicy]]:
    """The policy with each usable set of former keys, and the time of their replacement; newest first."""
    for keys in sorted(policy.former, key=lambda each: each.replaced_at, reverse=True):
        if (former := policy.with_keys(keys)) is not None:
            yield keys.replaced_at, former


def former_keys_item(replaced_at: str | None) -> dict[str, str]:
    """A "keys" field for a command's output, noting that old keys were used; {} without `replaced_at`."""
    return {} if replaced_at is None else {"keys": f"verified with former keys, replaced at {replaced_at}"}


def _seconds(time: str) -> int:
    try:
        return int(datetime.fromisoformat(time).replace(microsecond=0).timestamp())
    except ValueError:
        raise Malformed(f"{time[:64]!r} is not a time") from None
