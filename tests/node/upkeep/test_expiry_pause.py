"""After older state has come back, nothing expires until an administrator resumes expiry."""

from __future__ import annotations

import io
import shutil
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from unittest.mock import patch

import pytest

from node.access.first_token import first_token_of
from node.trust.keys.signing_keys import create_log_key
from node.upkeep.clock_steps import boot_time_s
from node.upkeep.recovery import recover
from stele.backup.mark import RESTORE_MARK
from stele.client import BlockingClient, Forbidden, Invalid
from stele.format.api_token import new_token
from stele.journal.moving import move_ledger
from stele.rules.erasure import DAY_US
from storage.store import Store
from tests.commands import stele
from tests.node.served import ServedNode
from tests.waiting import eventually

pytestmark = pytest.mark.system


class Terminal(io.StringIO):
    def isatty(self):
        return True


class Site:
    """Clusters of one node. Documents are too young to expire until `age` is called."""

    def __init__(self, folder, monkeypatch, running):
        self.folder, self.monkeypatch, self.running = folder, monkeypatch, running
        self.backups = folder / "backups"
        create_log_key(folder / "log-key.pem")
        monkeypatch.setattr("node.upkeep.retention_expiry.EXPIRY_INTERVAL_S", 0.02)

    def node(self, node_id, **settings):
        own = {"node_id": node_id, "data_dir": self.folder / node_id, "seal_interval_s": 0.05}
        return ServedNode(self.folder, own | settings)

    def start(self, node, token=None):
        self.running.enter_context(node)
        return self.running.enter_context(BlockingClient(node.url, token=token))

    def stop(self):
        self.running.close()

    def back_up(self, node):
        assert stele("backup", "create", self.backups, "--endpoints", node.url).code == 0

    def restored(self, node_id):
        node = self.node(node_id)
        done = stele("backup", "restore", self.backups, node.config.data_dir)
        assert (done.code, "stele retention resume" in done.err) == (0, True)
        return node

    def age(self):
        for module in ("storage.erasure.retention", "stele.rules.erasure", "node.upkeep.retention_expiry"):
            self.monkeypatch.setattr(f"{module}.DAY_US", 1)

    def set_clock(self, ahead_s):
        self.monkeypatch.setattr("node.upkeep.clock_steps.boot_time_s", lambda: boot_time_s() + ahead_s)

    def let_expiry_look(self, node):
        """Return after the node has begun and ended a search for expired contents."""
        services, rounds = node.node.services, []

        def counted():
            rounds.append(None)
            return Store.tables_that_expire(services.store)

        with self.monkeypatch.context() as patch:
            patch.setattr(services.store, "tables_that_expire", counted)
            eventually(lambda: len(rounds) > 2, "expiry looks")


@pytest.fixture
def site(tmp_path, monkeypatch):
    with ExitStack() as running:
        yield Site(tmp_path, monkeypatch, running)


def expiring_ledger(client, name="l"):
    client.create_ledger(name)
    ledger = client.ledger(name)
    ledger.create_table("t")
    ledger.set_retention("t", keep_days=0, erase_after_days=2)
    for key in ("evidence", "other"):
        ledger.put("t", key, {"n": 1})
    return ledger


def is_erased(node, key, ledger="l"):
    return node.ask("GET", f"/v1/ledgers/{ledger}/tables/t/documents/{key}").status == 410


def check_waits(site, node, ledger="l"):
    site.let_expiry_look(node)
    assert not is_erased(node, "other", ledger)
    assert repr(ledger) in node.alarms()["expiry-paused"]
    assert b"stele_expiry_paused_ledgers 1.0" in node.ask("GET", "/metrics").body


def check_resumes(node, client):
    ledger = client.ledger("l")
    assert len(ledger.plan_erasure(prefix="evidence", reason="asked").warnings) == 1
    ledger.place_hold("t", key="evidence", reason="lawsuit")
    with patch("sys.stdin", Terminal("n\ny\n")):
        assert stele("retention", "resume", "--endpoints", node.url).code == 1
        assert ledger.info().expiry_paused
        done = stele("retention", "resume", "--endpoints", node.url, "-o", "json")
    assert ledger.plan_erasure(prefix="evidence", reason="asked").warnings == ()
    assert (done.code, '"l"' in done.out) == (0, True)
    eventually(lambda: is_erased(node, "other"), "it expires")
    assert not is_erased(node, "evidence")
    assert "expiry-paused" not in node.alarms()
    assert client.resume_expiry() == []


def test_expiry_waits_after_each_recovery_and_through_restarts(site):
    first = site.node("n0")
    ledger = expiring_ledger(site.start(first))
    ledger.create_table("dropped")
    ledger.set_retention("dropped", keep_days=0, erase_after_days=2)
    ledger.with_context({"who": "ada"}).put("dropped", "k", {})
    ledger.set_retention("_stele_contexts", keep_days=0, erase_after_days=2)
    ledger.drop_table("dropped")
    site.back_up(first)
    site.stop()
    site.age()
    second = site.restored("n1")
    recover(second.config, "a fire", lambda: None)
    for node in (second, site.node("n1")):
        site.stop()
        client = site.start(node)
        check_waits(site, node)
    assert client.ledger("l").erasure_list().erased == []
    check_resumes(node, client)
    site.stop()

    recover(node.config, "a flood", lambda: None)
    assert site.start(site.node("n1")).ledger("l").info().expiry_paused


def until_step_recorded(node):
    path = "/v1/ledgers/$system/tables/expiry_pauses/documents/clock"
    eventually(lambda: node.ask("GET", path).status == 200, "the step is recorded")


def test_expiry_waits_after_a_step_of_the_clock_and_through_a_restart(site):
    node = site.node("n0")
    ledger = expiring_ledger(site.start(node))
    site.set_clock(3_000)
    assert not ledger.info().expiry_paused
    site.set_clock(6_000)
    site.age()
    until_step_recorded(node)
    site.stop()
    node = site.node("n0")
    client = site.start(node)
    site.let_expiry_look(node)
    assert not is_erased(node, "other")
    assert "the clock has stepped" in node.alarms()["expiry-paused"]
    check_resumes(node, client)


def test_each_step_of_the_clock_needs_its_own_resume(site):
    node = site.node("n0")
    client = site.start(node)
    ledger = expiring_ledger(client)
    for ahead_s in (86_400, 0, 86_400):
        site.set_clock(ahead_s)
        assert client.resume_expiry() == ["l"]
        assert not ledger.info().expiry_paused


def test_a_step_of_the_clock_does_not_hide_that_holds_may_be_lost(site):
    node = site.node("n0")
    expiring_ledger(site.start(node))
    site.stop()
    recover(node.config, "a fire", lambda: None)
    node = site.node("n0")
    site.start(node)
    site.set_clock(86_400)
    until_step_recorded(node)
    assert b"may have lost holds" in node.ask("GET", "/readyz").body


def test_expiry_waits_in_a_backup_that_is_started_without_a_recovery(site):
    node = site.node("n0")
    expiring_ledger(site.start(node))
    site.back_up(node)
    site.stop()
    site.age()
    shutil.rmtree(node.config.data_dir / "store")
    node = site.restored("n0")
    client = site.start(node)
    check_waits(site, node)
    eventually(lambda: not (node.config.data_dir / "store" / RESTORE_MARK).exists(), "the pause is recorded")
    site.stop()
    node = site.node("n0")
    client = site.start(node)
    check_waits(site, node)
    check_resumes(node, client)


@pytest.mark.parametrize("is_whole", [True, False])
def test_an_import_pauses_only_its_own_ledger(site, is_whole):
    source, target, export = site.node("n0"), site.node("m0", cluster="target"), site.folder / "l.ndjson"
    ledger = expiring_ledger(site.start(source))
    end = () if is_whole else ("--until-seq", ledger.put("t", "last", {}).seq)
    assert stele("export", "l", "-o", export, "--endpoints", source.url).code == 0
    site.stop()
    client = site.start(target)
    site.age()
    expiring_ledger(client, "own")
    command = "import", export, *end, "--endpoints", target.url
    assert stele(*command).code == 0
    check_waits(site, target)
    eventually(lambda: is_erased(target, "other", "own"), "the other ledger expires")
    check_resumes(target, client)
    stele(*command)
    assert not client.ledger("l").info().expiry_paused


@pytest.mark.parametrize("is_recovered", [False, True])
def test_a_move_pauses_only_if_its_source_is_paused(site, is_recovered):
    source = site.node("n0")
    expiring_ledger(site.start(source))
    site.stop()
    if is_recovered:
        recover(source.config, "a fire", lambda: None)
    target = site.start(site.node("m0", cluster="target"))
    move_ledger(site.start(site.node("n0")), target, "l")
    assert target.ledger("l").info().expiry_paused == is_recovered


def test_there_is_no_alarm_until_something_can_expire(site):
    node = site.node("n0")
    client = site.start(node)
    client.create_ledger("l")
    ledger = client.ledger("l")
    ledger.create_table("t", ["fee INT"])
    with pytest.raises(Invalid):  # It leaves an upload.
        ledger.attach("t", "k", b"scan", name="a", data={"fee": "x"})
    site.stop()
    recover(node.config, "a fire", lambda: None)
    node = site.node("n0")
    client = site.start(node)
    services, size = node.node.services, node.size("l")
    assert "expiry-paused" not in node.alarms()

    def end_abandoned():
        node.run(services.sweeping.end_abandoned(services.stamps.now_us() + 2 * DAY_US))
        return [each for each in client.ledger("l").blocks(size) if each["header"]["kind"] == "erasure"]

    assert not end_abandoned()
    assert "expiry-paused" in node.alarms()
    assert client.resume_expiry() == ["l"]
    assert end_abandoned()


def test_an_administrator_of_the_cluster_resumes_and_is_recorded(site):
    token = new_token()
    settings = {"access_control": True, "first_token": first_token_of(token)}
    node = site.node("n0", **settings)
    admin = site.start(node, token)
    expiring_ledger(admin)
    site.stop()
    recover(node.config, "a fire", lambda: None)
    node = site.node("n0", **settings)
    admin = site.start(node, token)
    secret = admin.create_token("ada", datetime.now(UTC) + timedelta(days=1))
    for role in ("reader", "writer", "auditor", "eraser", "operator"):
        admin.add_grant("ada", role)
    admin.add_grant("ada", "admin", ledger="l")
    with BlockingClient(node.url, token=secret) as ada:
        with pytest.raises(Forbidden):
            ada.resume_expiry()
        admin.add_grant("ada", "admin")
        assert ada.resume_expiry() == ["l"]
    system = admin.ledger("$system")
    resumed = next(iter(system.history("expiry_pauses", "cluster")))
    assert (resumed.op, system.block(resumed.seq)["info"]["by"]) == ("delete", "ada")


def test_resuming_leaves_the_pause_of_an_import_that_is_about_to_finish(site):
    source, target, export = site.node("n0"), site.node("m0", cluster="target"), site.folder / "l.ndjson"
    expiring_ledger(site.start(source))
    assert stele("export", "l", "-o", export, "--endpoints", source.url).code == 0
    site.stop()
    client = site.start(target)
    blocks = [line for line in export.read_bytes().splitlines(keepends=True) if b'"header"' in line]
    client.ledger("l").import_blocks(b"".join(blocks))
    # A request with `finish` records the pause, and then commits the end of the import.
    target.run(target.node.services.expiry_pause.pause_import("l", "root"))
    assert client.resume_expiry() == []
    client.ledger("l").import_blocks(blocks[-1], finish=True, moved=True)
    assert client.ledger("l").info().expiry_paused
