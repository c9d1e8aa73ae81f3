from __future__ import annotations

import itertools
import json
import subprocess
import sys
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from stele.cli.main import run
from tests.client.conftest import single, url_of
from tests.cluster.cluster import Cluster
from tests.commands import Finished

__all__ = ["single"]

_numbers = itertools.count()


Stele = Callable[..., Finished]


@pytest.fixture
def alone(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Stele:
    """Runs a command in this process, with a state directory of its own and no cluster."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("STELE_ENDPOINTS", "http://127.0.0.1:9")
    monkeypatch.setenv("STELE_TIMEOUT_S", "60")

    def stele(*arguments: object) -> Finished:
        capfd.readouterr()
        code = run([str(argument) for argument in arguments])
        captured = capfd.readouterr()
        return Finished(code, captured.out, captured.err)

    return stele


@pytest.fixture
def stele(alone: Stele, single: Cluster, monkeypatch: pytest.MonkeyPatch) -> Stele:
    """Runs a command in this process against a real node."""
    monkeypatch.setenv("STELE_ENDPOINTS", url_of(single))
    return alone


@pytest.fixture
def ledger(stele: Stele) -> str:
    """A fresh ledger with a table "t"."""
    name = f"ledger{next(_numbers)}"
    assert stele("ledger", "create", name).code == 0
    assert stele("table", "create", name, "t").code == 0
    return name


def replica_keys(cluster: Cluster) -> list[dict[str, Any]]:
    with urllib.request.urlopen(url_of(cluster) + "/v1/cluster/keys", timeout=60) as answer:  # noqa: S310
        found: list[dict[str, Any]] = json.load(answer)["replicas"]
        return found


@pytest.fixture
def policy(stele: Stele, ledger: str, single: Cluster, tmp_path: Path) -> Path:
    """A policy file: the log's key and the one replica there is."""
    single.settled()
    path = tmp_path / "trust.policy"
    made = stele("policy", "make", ledger, "-o", path)
    assert made.code == 0, made.err
    return path


def start(*arguments: object, stdin: int = subprocess.PIPE) -> subprocess.Popen[bytes]:
    """A command as a process of its own, with pipes."""
    command = [sys.executable, "-m", "stele.cli", *(str(argument) for argument in arguments)]
    return subprocess.Popen(command, stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
