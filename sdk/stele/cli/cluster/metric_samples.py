"""Parses a node's metrics from the text format of Prometheus."""

from __future__ import annotations

import re
from typing import NamedTuple

_SAMPLE = re.compile(r"^(stele_[a-z_]+)(?:\{(.*)\})? ([-+0-9.eE]+|\+Inf)$", re.MULTILINE)
_LABEL = re.compile(r'([a-z_]+)="((?:[^"\\]|\\.)*)"')


class Sample(NamedTuple):
    name: str
    labels: dict[str, str]
    value: float


def parse_samples(text: str) -> list[Sample]:
    return [
        Sample(name, dict(_LABEL.findall(labels)), float(value))
        for name, labels, value in _SAMPLE.findall(text)
    ]
