"""Functions that were resolved before binding, as those of PostgreSQL's dialect are."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from stele.query.values.model import Value

Passing = Literal["known", "all", "lazy", "context"]
COLUMN = "column"
"""Begins the names of the routines that give a stored field the type of its column."""
LOCKING = "FOR UPDATE"
"""The routine that notes a subquery's locks in the run's context. Its result does not depend on that."""


@dataclass(eq=False, slots=True)
class Routine:
    """A function or aggregate, with its computation. Equal names mean equal computations.

    `passing` is "known" if any null argument makes the result null, "all" if `compute` also gets nulls,
    "lazy" if it gets one iterator that evaluates the arguments, and "context" if it gets the run's context
    before them. An aggregate gets a list of non-null values. Its `fold` reduces the values collected so far
    to a shorter list that gives the same final result.
    """

    name: str
    compute: Callable[..., Value]
    passing: Passing = "known"
    fold: Callable[[list[Value]], list[Value]] | None = None
    shortcut: Callable[[Any], Any] | None = None
    """Rewrites a call to a cheaper one, or returns None. Not valid after rows have been grouped."""
    keeps_order: bool = False
    """Whether it converts a stored field, whose values compare as the converted ones do."""
    may_fail: bool = True
    """Whether some arguments raise an error, or a call has an effect."""

    @property
    def reads_column(self) -> bool:
        return self.name.startswith(f"{COLUMN}(")
