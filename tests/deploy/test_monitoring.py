"""Alerts and dashboard: Prometheus accepts them, and nodes have the metrics that they ask for."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.telemetry import Metrics
from stele.gateway.metrics import Metrics as GatewayMetrics
from stele.receiver.metrics import Metrics as ReceiverMetrics
from stele.runner.last_comparison import LastComparison
from stele.sink.metrics import Metrics as SinkMetrics
from stele.source.metrics import Metrics as SourceMetrics
from tests.house.tree import ROOT
from tests.node.served import ServedNode

MONITORING = ROOT / "deploy" / "monitoring"
PROMTOOL = shutil.which("promtool")


@pytest.fixture(scope="module")
def metrics(tmp_path_factory: pytest.TempPathFactory) -> set[str]:
    node = ServedNode(tmp_path_factory.mktemp("node")).start()
    shown = node.ask("GET", "/metrics").body.decode()
    node.stop()
    names = set(re.findall(r"^# TYPE (\S+) ", shown, re.MULTILINE))
    return names | {f"{name}_{part}" for name in names for part in ("bucket", "count", "sum")}


def expressions() -> Iterator[str]:
    yield from re.findall(r"^ +expr: (.+)$", (MONITORING / "alerts.yml").read_text(), re.MULTILINE)
    dashboard = json.loads((MONITORING / "grafana" / "stele.json").read_text())
    yield from (target["expr"] for panel in dashboard["panels"] for target in panel["targets"])


def test_nodes_have_every_metric_that_is_asked_for(metrics: set[str]) -> None:
    asked = {
        name
        for each in expressions()
        for name in re.findall(r"\bstele_(?!sink_|source_|gateway_|receiver_|compare_|rehearsal_)\w+", each)
    }
    assert len(asked) > 10
    assert asked <= metrics


@pytest.mark.parametrize(
    ("kind", "made"),
    [
        ("sink", SinkMetrics("books")),
        ("source", SourceMetrics("books")),
        ("gateway", GatewayMetrics()),
        ("receiver", ReceiverMetrics()),
    ],
)
def test_client_processes_have_every_metric_that_is_asked_for(kind, made):
    asked = {name for each in expressions() for name in re.findall(rf"\bstele_{kind}_\w+", each)}
    assert asked
    assert asked <= {sample.name for each in made.registry.collect() for sample in each.samples}


def test_a_comparison_has_every_metric_that_is_asked_for_before_it_ends(tmp_path):
    LastComparison(tmp_path / "shop.prom", "shop")
    asked = {name for each in expressions() for name in re.findall(r"\bstele_compare_\w+", each)}
    assert asked == set(re.findall(r"^(\w+){", (tmp_path / "shop.prom").read_text(), re.MULTILINE))


def test_the_unit_of_rehearsals_writes_every_metric_that_is_asked_for():
    name = re.compile(r"\bstele_rehearsal_\w+")
    units = [ROOT / f"deploy/systemd/stele-{each}.service" for each in ("rehearsal", "whole-check")]
    unit = "".join(each.read_text() for each in units)
    assert set(name.findall(" ".join(expressions()))) == set(name.findall(unit))


@pytest.mark.timeout(300)
@pytest.mark.skipif(PROMTOOL is None, reason="promtool is not installed")
@pytest.mark.parametrize(
    "command",
    [
        ("check", "rules", "alerts.yml"),
        ("check", "config", "--syntax-only", "prometheus.yml"),
        pytest.param(("test", "rules", "alerts_test.yml"), marks=pytest.mark.extended),
        ("test", "rules", "alerts_days_test.yml", "alerts_source_test.yml"),
        ("test", "rules", "alerts_checkpoints_test.yml", "alerts_rehearsal_test.yml", "alerts_jobs_test.yml"),
    ],
    ids=" ".join,
)
def test_prometheus_accepts_it(command: tuple[str, ...]) -> None:
    done = subprocess.run(
        [str(PROMTOOL), *command], cwd=MONITORING, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "FAILED" not in done.stdout


def test_the_documents_name_what_is_there() -> None:
    text = (ROOT / "deploy" / "README.md").read_text()
    for name in re.findall(r"\]\(([a-z][^):#]*)\)", text):
        assert (Path(ROOT) / "deploy" / name).exists(), name


def test_counters_of_alerts_begin_at_zero() -> None:
    found, names = Metrics(), ("stele_http_errors_total", "stele_http_denials_total")
    assert [found.registry.get_sample_value(each) for each in names] == [0, 0]
    for status in (200, 500, 401, 403):
        found.request("GET", "/", status, 0.1)
    assert [found.registry.get_sample_value(each) for each in names] == [1, 2]
