"""stele cluster check: real clusters, and their reports with one fault added."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from msgspec import structs

from stele.backup.repository import Repository, RepositoryFailed
from stele.cli.cluster.checks import judge, lacks_outside_evidence
from stele.cli.cluster.diagnostics import Diagnostics, gather_diagnostics
from stele.cli.cluster.metric_samples import Sample
from stele.cli.main import run
from stele.cli.options.connection import Connection
from stele.client import Forbidden
from stele.wire.cluster import Readiness
from tests.cli.conftest import Stele
from tests.cluster.members import Members
from tests.forks import start_steled
from tests.ports import free_port
from tests.waiting import HANG_S, eventually

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Connection]:
    """Three nodes from steled init, with a backup."""
    root, port = tmp_path_factory.mktemp("installed"), free_port()
    init = ["init", f"--out={root}/c", f"--config-dir={root}/c", f"--data-dir={root}/data"]
    init += [f"--http-port={port}", f"--raft-port={free_port()}"]
    init += [f"n{n},zone-{n},127.0.0.{n + 1}" for n in range(3)]
    assert start_steled(init, root / "log", ()).wait(HANG_S) == 0
    nodes = [start_steled(["serve", f"--config={root}/c/n{n}.toml"], root / "log", ()) for n in range(3)]
    admin = Connection(
        endpoints=f"https://127.0.0.1:{port}", ca_file=root / "c/ca.pem", token_file=root / "c/admin.token"
    )
    try:
        assert run(["cluster", "status", "--wait", *flags(admin)]) == 0
        assert run(["backup", "create", str(root / "backups"), *flags(admin)]) == 0
        yield admin
    finally:
        for node in nodes:
            node.kill()
            node.wait()


@pytest.fixture(scope="module")
def sound(installed: Connection) -> Diagnostics:
    def without_faults() -> Diagnostics | None:
        with installed.open() as client:
            found = asyncio.run(gather_diagnostics(installed, client.cluster(consistency="strong")))
        return None if faults(found) else found

    return eventually(without_faults, "every check passes")


def flags(to: Connection) -> list[str]:
    return [f"--endpoints={to.endpoints}", f"--ca-file={to.ca_file}", f"--token-file={to.token_file}"]


def faults(found: Diagnostics) -> set[str]:
    return {f"{each.check} {each.result} {each.code}" for each in judge(found) if each.result != "passed"}


def with_report(found: Diagnostics, **changes: Any) -> Diagnostics:
    return replace(found, nodes=found.nodes | {"n1": replace(found.nodes["n1"], **changes)})


def check(stele: Stele, *arguments: object) -> tuple[int, dict[str, set[str]]]:
    """The exit code, and the codes of each check that did not pass."""
    done = stele("cluster", "check", "-o", "json", *arguments)
    codes: dict[str, set[str]] = {}
    for row in json.loads(done.out):
        if row["result"] in ("failed", "unchecked"):
            assert row["remedy"]
            codes.setdefault(row["check"], set()).add(row["code"])
    return done.code, codes


@pytest.mark.usefixtures("sound")
def test_an_installed_cluster_passes_and_saves_no_secret(
    alone: Stele, installed: Connection, tmp_path: Path
) -> None:
    for command in ("ledger create a", "table create a t", 'document put a t PLANTED {"PLANTED":"PLANTED"}'):
        assert alone(*command.split(), *flags(installed)).code == 0
    assert check(alone, *flags(installed), "--save", tmp_path / "saved") == (0, {})
    saved = (tmp_path / "saved").read_text()
    assert all(json.loads(saved)["nodes"][f"n{n}"]["metrics"] for n in range(3))
    assert installed.token_file is not None
    secrets = ["PLANTED", installed.token_file.read_text().strip()[-20:]]
    secrets += [
        each.read_text().splitlines()[1] for each in installed.token_file.parents[1].rglob("*key.pem")
    ]
    assert not [each for each in secrets if each in saved]


@pytest.mark.usefixtures("sound")
def test_a_missing_permission_passes_nothing(alone: Stele, installed: Connection, tmp_path: Path) -> None:
    assert alone("token", "create", "eve", "--output", tmp_path / "eve", *flags(installed)).code == 0
    eve = flags(replace(installed, token_file=tmp_path / "eve"))
    assert alone("grant", "add", "eve", "reader", *flags(installed)).code == 0
    hidden = ("cosigning", "tls", "disks", "scrub", "backup", "certificates", "tokens", "alarms")
    assert check(alone, *eve) == (5, {each: {"forbidden"} for each in hidden})
    assert check(alone, *eve, *(f"--skip={each}" for each in hidden)) == (0, {})
    assert alone("grant", "add", "eve", "auditor", *flags(installed)).code == 0
    eventually(lambda: check(alone, *eve) == (0, {}), "all nodes know the grant")


def test_an_auditors_report_of_checkpoints_ends_the_note_and_changes_no_row(
    alone: Stele, installed: Connection, sound: Diagnostics, tmp_path: Path
) -> None:
    for name, scope in (("whole", ()), ("part", ("--ledger=a",))):
        assert alone("token", "create", name, "--output", tmp_path / name, *flags(installed)).code == 0
        assert alone("grant", "add", name, "auditor", *scope, *flags(installed)).code == 0
    with replace(installed, token_file=tmp_path / "part").open() as client, pytest.raises(Forbidden):
        client.report_job("checkpoints")
    before = alone("cluster", "check", "-o", "json", *flags(installed))
    with replace(installed, token_file=tmp_path / "whole").open() as client:
        client.report_job("checkpoints")
        with pytest.raises(Forbidden):
            client.report_job("backup")
    after = alone("cluster", "check", "-o", "json", *flags(installed))
    assert "stele checkpoint save" in before.err
    assert (before.code, after.code, after.out, after.err) == (0, 0, before.out, "")
    found = asyncio.run(gather_diagnostics(installed, sound.status))
    assert lacks_outside_evidence(replace(found, at=found.at + timedelta(days=2)))


@pytest.mark.parametrize("kind", ["witness", "timestamp"])
def test_an_outside_party_of_one_node_ends_the_note(sound: Diagnostics, kind: str) -> None:
    metrics = sound.nodes["n1"].metrics
    assert isinstance(metrics, list)
    asking = [each._replace(value=1) if each.labels == {"kind": kind} else each for each in metrics]
    assert lacks_outside_evidence(sound)
    assert not lacks_outside_evidence(with_report(sound, metrics=asking))


def test_nodes_that_cannot_tell_cause_no_note(sound: Diagnostics) -> None:
    assert not lacks_outside_evidence(replace(sound, nodes={"n1": replace(sound.nodes["n1"], metrics=[])}))


def test_a_single_open_node_fails(stele: Stele) -> None:
    code, codes = check(stele)
    assert code == 4
    assert {"few-voters", "zone-needed", "tls-off", "access-open"} <= set().union(*codes.values())


def test_a_node_that_is_down_passes_nothing(alone: Stele, tmp_path: Path) -> None:
    with Members(tmp_path).running() as members:
        to = f"--endpoints={members.url('n0')}"
        assert alone("cluster", "status", "--wait", to).code == 0
        assert check(alone, to)[1]["backup"] == {"backup-unknown"}
        (tmp_path / "place").mkdir()
        with patch.object(Repository, "complete", side_effect=RepositoryFailed("the disk is full")):
            assert alone("backup", "create", tmp_path / "place", to).code == 1
        eventually(lambda: check(alone, to)[1]["backup"] == {"backup-unconfirmed"})
        members.kill("n2")
        eventually(lambda: "member-down" in str(members.ask("n0", "GET", "/v1/cluster?consistency=strong")))
        code, codes = check(alone, to, "--timeout-s=3", "--save", tmp_path / "saved")
    assert code == 4
    assert "member-down" in codes.pop("voters")
    assert "zone-needed" in codes.pop("zones")
    assert "voters-unhealthy" in codes["cosigning"]
    assert sum("no-answer" in each for each in codes.values()) == 10
    assert json.loads((tmp_path / "saved").read_text())["nodes"]["n2"]["metrics"]["error"]


def test_an_address_of_another_node_passes_nothing(installed: Connection, sound: Diagnostics) -> None:
    members = [structs.replace(each, http=installed.endpoints) for each in sound.status.members]
    found = asyncio.run(gather_diagnostics(installed, structs.replace(sound.status, members=members)))
    assert "disks unchecked no-answer" in faults(found)


def test_backups_and_tokens_age(sound: Diagnostics) -> None:
    def after(days: int) -> set[str]:
        return faults(replace(sound, at=sound.at + timedelta(days=days)))

    assert after(1) == set()
    assert after(2) == after(350) == {"backup failed backup-old"}
    assert after(353) - after(2) == {"tokens failed expires"}
    assert after(367) - after(2) == {"tokens failed expired"}


def test_the_newest_certificate_of_a_client_counts(sound: Diagnostics) -> None:
    metrics = sound.nodes["n1"].metrics
    assert isinstance(metrics, list)
    gauge = "stele_client_certificate_expiry_timestamp_seconds"
    old, new = (Sample(gauge, {"principal": "p"}, sound.at.timestamp() + days * 86_400) for days in (13, 90))
    assert faults(with_report(sound, metrics=[*metrics, old])) == {"certificates failed expires"}
    assert not faults(with_report(sound, metrics=[*metrics, new, old]))


@pytest.mark.parametrize(
    ("code", "name"),
    [
        ("disk-low", "disks"),
        ("certificate", "certificates"),
        ("root-disputed", "cosigning"),
        ("new", "alarms"),
    ],
)
def test_an_alarm_fails_its_check_and_its_text_is_not_shared(
    sound: Diagnostics, code: str, name: str
) -> None:
    found = with_report(sound, readiness=Readiness(["PLANTED"], [code]))
    assert faults(found) == {f"{name} failed {code}"}
    assert "PLANTED" not in str(found.nodes["n1"].shareable())


def test_no_check_passes_with_a_node_that_is_too_old(sound: Diagnostics) -> None:
    found = with_report(sound, metrics=[], readiness=Readiness(["full"]))
    assert faults(found) >= {f"{each.check} unchecked not-reported" for each in judge(sound)}


def test_different_versions_fail(sound: Diagnostics) -> None:
    assert faults(with_report(sound, version="99.0.0")) == {"versions failed versions-differ"}


def test_an_old_backup_that_no_job_has_reported_fails(sound: Diagnostics) -> None:
    nodes = {}
    for node, report in sound.nodes.items():
        assert isinstance(report.metrics, list)
        unreported = [each._replace(value=0) if "_job_" in each.name else each for each in report.metrics]
        nodes[node] = replace(report, metrics=unreported)
    later = replace(sound, nodes=nodes, at=sound.at + timedelta(days=2))
    assert faults(later) == {"backup failed backup-old"}


def test_an_overdue_scrub_fails(sound: Diagnostics) -> None:
    metrics = sound.nodes["n1"].metrics
    assert isinstance(metrics, list)
    aged = [each._replace(value=15 * 86_400) if "scrub_age" in each.name else each for each in metrics]
    assert faults(with_report(sound, metrics=aged)) == {"scrub failed scrub-overdue"}


@pytest.mark.parametrize(
    ("changes", "fault"),
    [
        ({"missing": None}, "zones unchecked no-leader"),
        ({"missing": ["n1 has no key"]}, "cosigning failed not-cosigning"),
        ({"change_pending": True}, "voters failed change-pending"),
    ],
)
def test_the_leaders_view_is_judged(sound: Diagnostics, changes: dict[str, Any], fault: str) -> None:
    assert fault in faults(replace(sound, status=structs.replace(sound.status, **changes)))


def test_a_scrub_that_is_off_does_not_pass(sound: Diagnostics) -> None:
    metrics = sound.nodes["n1"].metrics
    assert isinstance(metrics, list)
    off = [each._replace(value=0) if "scrub" in each.name else each for each in metrics]
    assert faults(with_report(sound, metrics=off)) == {"scrub failed scrub-off"}
