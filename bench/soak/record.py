"""The options of a soak, and what it has observed."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from time import monotonic_ns
from typing import NamedTuple

from chaos.checkers.anomaly import Anomaly
from chaos.checkers.leaks import Sample

_logger = logging.getLogger(__name__)


class Plan(NamedTuple):
    """The options of the command."""

    documents: int
    minutes: float
    rate_per_s: float
    previous: str
    output: Path
    port: int | None
    wait_s: float


class Event(NamedTuple):
    name: str
    began_s: float
    ended_s: float
    result: str


class Usage(NamedTuple):
    """A node's resources at one moment. `descriptors` includes the open `table_files`."""

    at_s: float
    process: Sample
    descriptors: int
    table_files: int
    disk_bytes: int


@dataclass
class Record:
    """Times in seconds count from the start of the load."""

    began_ns: int = field(default_factory=monotonic_ns)
    elapsed_s: float = 0.0
    verified_writes: int = 0
    verified_reads: int = 0
    proved_sums: int = 0
    verified_s: float = 0.0
    """When the last verified read ended."""
    archive_lag_s: float = 0.0
    """The largest sampled age of the archive's newest segment."""
    lost_s: float | None = None
    """When all nodes and the archiver were killed."""
    lacking_s: float | None = None
    """The time from the first acknowledged write that the restore lacks until `lost_s`."""
    erased_keys: set[str] = field(default_factory=set)
    committed_orders: dict[int, float] = field(default_factory=dict)
    """When each nested transaction was acknowledged, by its number."""
    refused_orders: set[int] = field(default_factory=set)
    customers: dict[int, list[float]] = field(default_factory=dict)
    """When the insert and the cascading delete of each customer were acknowledged."""
    refused_customers: set[int] = field(default_factory=set)
    migrations_s: list[float] = field(default_factory=list)
    """When each migration was acknowledged."""
    restore_s: float | None = None
    """The time from the start of the restore until its cluster had three voters."""
    events: list[Event] = field(default_factory=list)
    usage: list[Usage] = field(default_factory=list)
    failures: list[Anomaly] = field(default_factory=list)

    def at_s(self, time_ns: int) -> float:
        return (time_ns - self.began_ns) / 1e9

    def now_s(self) -> float:
        return self.at_s(monotonic_ns())

    @contextmanager
    def attempt(self, name: str) -> Iterator[None]:
        """Record any exception as a failure, so that the run continues and writes its page."""
        try:
            yield
        except Exception as error:
            _logger.exception("%s failed", name)
            self.failures.append(Anomaly(f"{name} must succeed", f"{type(error).__name__}: {error}"))
