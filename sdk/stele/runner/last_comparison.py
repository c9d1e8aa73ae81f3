"""The result of the last `stele source compare`, as a file for node_exporter's textfile collector."""

from __future__ import annotations

import time
from pathlib import Path

from prometheus_client import CollectorRegistry, Gauge, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from stele.common.errors import InputError
from stele.common.files import write_whole

RESULTS = ("equal", "differs", "gap", "incomplete", "failed")
_RESULT = "stele_compare_result"
_EQUAL_AT = "stele_compare_equal_timestamp_seconds"


class LastComparison:
    """A Prometheus text file with the last result of `stele source compare`. Methods raise InputError."""

    def __init__(self, path: Path, ledger: str) -> None:
        """Load or create the metrics file now, so alerts fire even if `source compare` never finishes."""
        self._path, self._ledger = path, ledger
        self._values: dict[str, float] = {}
        """The Prometheus values to write, keyed by `result` label, or by metric name if there is none."""
        try:
            for family in text_string_to_metric_families(path.read_text("utf-8")):
                for sample in family.samples:
                    if sample.name not in (_RESULT, _EQUAL_AT) or sample.labels.get("ledger") != ledger:
                        raise ValueError("other metrics")
                    self._values[sample.labels.get("result", sample.name)] = sample.value
        except FileNotFoundError:
            pass
        except OSError as error:
            raise InputError(f"cannot read {path}: {error.strerror or error}") from error
        except ValueError as error:
            raise InputError(f"{path} has other contents: give each ledger its own --metrics-file") from error
        self._write()

    def record(self, result: str) -> None:
        """Write the result of comparing PostgreSQL with the ledger to the metrics file.

        Only the result "equal" updates the time of the last match.
        """
        self._values |= {each: each == result for each in RESULTS}
        if result == "equal":
            self._values[_EQUAL_AT] = time.time()
        self._write()

    def _write(self) -> None:
        registry = CollectorRegistry()
        results = Gauge(
            _RESULT, "1 for the last comparison's result.", ["ledger", "result"], registry=registry
        )
        for each in RESULTS:
            results.labels(self._ledger, each).set(self._values.get(each, 0))
        equal_at = Gauge(_EQUAL_AT, "When a comparison was last equal, or 0.", ["ledger"], registry=registry)
        equal_at.labels(self._ledger).set(self._values.get(_EQUAL_AT, 0))
        try:
            write_whole(self._path, generate_latest(registry))
        except OSError as error:
            raise InputError(f"cannot write {self._path}: {error.strerror or error}") from error
