"""Under pgbench and faults of all three parts, every row's history has each change once and in order.

The source, leaders and PostgreSQL are killed. Each row's history must equal what triggers have recorded.
`STELE_TEST_POSTGRES_BIN` selects PostgreSQL's version, and `TEST_SEED` the order of the faults.
"""

import asyncio
import os
import random
import signal
import subprocess
import sys
from collections import Counter
from contextlib import aclosing, asynccontextmanager

import pytest

from stele.client import Client
from stele.source.state import read_state
from tests import postgres_server
from tests.cluster.members import Members
from tests.source import histories
from tests.source.histories import DELETED, TABLES, Revision, wrong_rows
from tests.waiting import eventually_async

LEDGER = "audit"
TRANSACTIONS_PER_S = 40
ATTEMPTS_MAX = 10
"""How often a kill may miss the middle of a copy or transaction."""


class Scene:
    """A database under pgbench, a cluster, and the sources between them."""

    def __init__(self, server, members, rows):
        self.server, self.members, self.rows = server, members, rows
        self.dsn = server.dsn
        self.endpoints = ",".join(map(members.url, members.http))
        self.chance = random.Random(random.getrandbits(64))
        self.changes, self.revisions, self.marks = [], Counter(), set()
        self.faults = Counter()
        self.processes = []
        self.initial_changes = self.copied = 0
        self.source = self.pgbench = self.reader = self.ledger = None

    def start(self, name, *command):
        environment = {"STELE_ENDPOINTS": self.endpoints, "STELE_STATE_DIR": str(self.members.root / "state")}
        with (self.members.root / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | environment)
        self.processes.append(process)
        return process

    def stele_source(self, name, command, *options):
        stele = (sys.executable, "-m", "stele.cli")
        return self.start(name, *stele, "source", command, LEDGER, self.dsn, *options)

    def new_source(self):
        return self.stele_source("source", "postgres", *(f"--table={each}" for each in TABLES))

    def start_pgbench(self):
        script = self.members.root / "pgbench.sql"
        script.write_text(histories.PGBENCH)
        options = (f"-f{script}", f"-Drows={self.rows}", f"--random-seed={self.chance.getrandbits(31)}")
        load = ("-n", "-c3", "-T1200", f"-R{TRANSACTIONS_PER_S}", "-L500")
        self.pgbench = self.start("pgbench", self.server.program("pgbench"), *options, *load, self.server.dsn)

    async def sql(self, text, *parameters):
        return await asyncio.to_thread(self.server.sql, text, parameters or None)

    async def read_changes(self):
        async with aclosing(self.ledger.changes(from_seq=0)) as changes:
            async for change in changes:
                self.changes.append(change)
                self.revisions.update(each.table for each in change.revisions)
                self.copied += len(change.revisions) * histories.is_copied(change)
                self.marks.update(each.key for each in change.revisions if each.table == "events")

    async def until(self, condition, what):
        def holds():
            assert self.source.poll() is None, self.members.log("source")[-4000:]
            assert self.pgbench is None or self.pgbench.poll() is None, self.members.log("pgbench")[-4000:]
            assert not self.reader.done(), self.reader.exception()
            return condition()

        await eventually_async(holds, what, within_s=120)

    async def until_written(self, revisions):
        wanted = self.revisions["accounts"] + revisions
        await self.until(lambda: self.revisions["accounts"] >= wanted, "the source writes")

    async def until_caught_up(self):
        ((mark,),) = await self.sql("INSERT INTO events VALUES (-nextval('stamps')) RETURNING id")
        await self.until(lambda: str(mark) in self.marks, "the source catches up")

    async def until_reconciled(self):
        """Catching up does not imply this: the source reads its backlog before it takes a snapshot."""

        async def is_reconciled():
            return not (await read_state(self.ledger)).settings.pending

        await self.until(is_reconciled, "the tables are reconciled")

    async def until_read(self):
        """Wait until `changes` has all that is committed."""
        size = (await self.ledger.info()).size
        await eventually_async(lambda: len(self.changes) >= size, "the journal is read")

    def kill_source(self):
        end(self.source)
        self.faults["source killed"] += 1

    async def compare(self):
        """The exit status and the output of `stele source compare`."""
        (self.members.root / "compare.log").write_text("")
        code = await asyncio.to_thread(self.stele_source("compare", "compare").wait, 300)
        return code, self.members.log("compare")

    async def finish(self):
        """Stop the load, and return the histories of both sides."""
        end(self.pgbench)
        self.pgbench = None
        clients = "SELECT 1 FROM pg_stat_activity WHERE application_name = 'pgbench'"
        await self.until(lambda: not self.server.sql(clients), "the last transactions end")
        await self.until_caught_up()
        await self.until_read()
        return histories.recorded(self.server, self.initial_changes), histories.journaled(self.changes)


def end(process):
    process.kill()
    process.wait()


@asynccontextmanager
async def staged(root, server, rows):
    server.sql(histories.SCHEMA)
    server.sql("INSERT INTO accounts SELECT generate_series(-3, %s)", [rows])
    server.sql("UPDATE accounts SET note = large() WHERE id BETWEEN 1 AND 20")
    with Members(root).running() as members:
        members.settled()
        scene = Scene(server, members, rows)
        async with Client(scene.endpoints, timeout_s=120) as client:
            await client.create_ledger(LEDGER)
            scene.ledger = client.ledger(LEDGER)
            scene.reader = asyncio.create_task(scene.read_changes())
            try:
                scene.start_pgbench()
                scene.source = scene.new_source()
                await scene.until_written(1)
                ((scene.initial_changes,),) = server.sql("SELECT max(number) FROM record")
                yield scene
            finally:
                for process in scene.processes:
                    end(process)
                scene.reader.cancel()
                await asyncio.wait([scene.reader])


async def kill_in_copy(scene, kills):
    """Kill the first copy, and then the reconcile that completes it."""
    before = 0

    def goes_on():
        return scene.copied > before or scene.revisions["accounts"] >= scene.rows

    for _ in range(kills):
        await scene.until(goes_on, "the copy goes on")
        scene.kill_source()
        await scene.until_read()
        before = scene.copied
        scene.faults["inside the copy"] += scene.revisions["accounts"] < scene.rows
        scene.source = scene.new_source()
    await scene.until_reconciled()


async def kill(scene):
    await scene.until_written(scene.chance.randrange(1, 60))
    await asyncio.sleep(scene.chance.uniform(0, 0.03))
    scene.kill_source()
    scene.source = scene.new_source()


async def begin_large_transaction(scene):
    """Return once the ledger has a part of it, with a function that says whether the rest is missing."""
    await scene.until_caught_up()
    note, first = f"all {scene.chance.getrandbits(32)}", len(scene.changes)
    await scene.sql("UPDATE accounts SET note = %s WHERE id > 20", note)

    def written():
        revisions = (each for change in scene.changes[first:] for each in change.revisions)
        return sum((each.data or {}).get("note") == note for each in revisions)

    await scene.until(written, "the large transaction begins")
    return lambda: written() < scene.rows - 20


async def kill_in_large_transaction(scene):
    for _ in range(ATTEMPTS_MAX):
        is_partial = await begin_large_transaction(scene)
        scene.kill_source()
        await scene.until_read()
        was_inside = is_partial()
        scene.source = scene.new_source()
        if was_inside:
            return
    pytest.fail("no kill was inside a transaction")


async def kill_leader(scene):
    leader = await asyncio.to_thread(scene.members.settled)
    await begin_large_transaction(scene)
    scene.members.kill(leader)
    scene.members.start(leader)


async def restart_postgres(scene, mode="fast"):
    await scene.until_written(20)
    await asyncio.to_thread(scene.server.restart, mode=mode)
    end(scene.pgbench)
    scene.start_pgbench()


async def crash_postgres(scene):
    """The slot returns to its last checkpoint, so PostgreSQL sends acknowledged transactions again."""
    await restart_postgres(scene, "immediate")


async def second_source(scene):
    """A second source starts beside the first, and takes the slot while the first is frozen in its work."""
    await scene.until_caught_up()
    first, second = scene.source, scene.new_source()
    await begin_large_transaction(scene)
    first.send_signal(signal.SIGSTOP)
    await scene.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'stele source' "
        "AND (backend_type = 'walsender' OR pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory'))"
    )
    scene.source = second
    await scene.until_written(1)
    first.send_signal(signal.SIGCONT)
    await scene.until_caught_up()
    end(first)


async def default_identity(scene):
    """From now on, the stream leaves out the large values that an update keeps."""
    await scene.sql("ALTER TABLE accounts REPLICA IDENTITY DEFAULT")


async def prepare_failover(scene):
    """Start a standby, and return the fault that promotes it. The source must be started anew."""
    settings = ("sync_replication_slots=on", "hot_standby_feedback=on")
    standby = await asyncio.to_thread(scene.server.standby, *settings, slot="standby")
    await scene.sql("ALTER SYSTEM SET synchronized_standby_slots = 'standby'")
    await scene.sql("SELECT pg_reload_conf()")
    ports = f"port={scene.server.port},{standby.port}"
    hosts = f"host={postgres_server.HOST},{postgres_server.HOST}"
    scene.dsn = f"{hosts} {ports} user=postgres dbname=postgres target_session_attrs=primary"
    scene.kill_source()
    scene.source = scene.new_source()

    async def failover(scene):
        ready = "SELECT 1 FROM pg_replication_slots WHERE synced AND NOT temporary"
        await scene.until(lambda: standby.sql(ready), "the standby has the slot")
        await begin_large_transaction(scene)
        await asyncio.to_thread(scene.server.stop, "immediate")
        await asyncio.to_thread(standby.promote)
        scene.server = standby
        end(scene.pgbench)
        scene.start_pgbench()

    return failover


async def play(scene, faults):
    """Apply the faults in a seeded order, and check the outcome."""
    scene.chance.shuffle(faults)
    for fault in faults:
        await fault(scene)
        scene.faults[fault.__name__] += 1
    await scene.until_caught_up()
    code, output = await scene.compare()
    record, journal = await scene.finish()
    wrong = wrong_rows(record, journal)
    assert not wrong, f"{len(wrong)} rows, such as {wrong[0]}:\n{record[wrong[0]]}\n{journal[wrong[0]]}"
    assert histories.split_transactions(record, journal) == []
    assert code == 0, output
    print(f"PostgreSQL {scene.server.version}: {dict(scene.revisions)}, {dict(scene.faults)}")


@pytest.mark.timeout(300)
@pytest.mark.slow
@pytest.mark.faults
async def test_histories_survive_kills_and_a_crash_of_postgres(tmp_path):
    with postgres_server.running() as server:
        async with staged(tmp_path, server, 5_000) as scene:
            await kill_in_copy(scene, 1)
            await default_identity(scene)
            await play(scene, [kill, kill_leader, crash_postgres, second_source])


@pytest.mark.slow
@pytest.mark.parametrize("fails_over", [False, True], ids=["one server", "failover"])
async def test_histories_survive_twenty_kills_and_every_other_fault(tmp_path, fails_over):
    with postgres_server.running() as server:
        if fails_over and server.version < 17:
            pytest.skip("slots survive a failover from PostgreSQL 17: set STELE_TEST_POSTGRES_BIN")
        async with staged(tmp_path, server, 15_000) as scene:
            await kill_in_copy(scene, 2)
            assert scene.faults["inside the copy"]
            faults = [kill] * 15 + [kill_in_large_transaction] * 3 + [kill_leader] * 2
            faults += [restart_postgres, crash_postgres, second_source, default_identity]
            await play(scene, faults + ([await prepare_failover(scene)] if fails_over else []))


@pytest.mark.slow
async def test_a_large_value_that_the_copy_has_not_reached_is_unknown_until_the_reconcile(tmp_path):
    with postgres_server.running() as server:
        async with staged(tmp_path, server, 15_000) as scene:
            scene.kill_source()
            await default_identity(scene)
            # These rows were updated last, so the copy reads them last.
            await scene.sql("UPDATE accounts SET stamp = 0 WHERE id BETWEEN 1 AND 20")
            scene.source = scene.new_source()
            await scene.until_reconciled()
            record, journal = await scene.finish()
            keys = {str(each) for each in range(1, 21)}
            revisions = (each for change in scene.changes for each in change.revisions)
            large = [each for each in revisions if each.table == "accounts" and each.key in keys]
            lacking = [each for each in large if each.data and each.data["note"] is None]
            assert lacking
            for each in lacking:
                assert each.data["_postgres"] == {"note": {"unknown": True}}
                assert journal["accounts", each.key][-1].state == record["accounts", each.key][-1].state


@pytest.mark.slow
async def test_both_checks_find_a_change_that_the_publication_hid(tmp_path):
    with postgres_server.running() as server:
        async with staged(tmp_path, server, 100) as scene:
            assert wrong_rows(*await scene.finish()) == []
            ((publication,),) = await scene.sql("SELECT pubname FROM pg_publication")
            publish = f"ALTER PUBLICATION {publication} SET (publish = %s)"
            hidden = ";".join([publish, "INSERT INTO events VALUES (777)", publish])
            await scene.sql(hidden, "delete", "insert, update, delete, truncate")
            assert await asyncio.to_thread(scene.source.wait, 120) == 9
            await scene.until_read()
            record = histories.recorded(server, scene.initial_changes)
            assert wrong_rows(record, histories.journaled(scene.changes)) == [("events", "777")]
            code, output = await scene.compare()
            assert (code, "777" in output) == (6, True), output


@pytest.mark.parametrize(
    ("copied", "streamed", "is_right"),
    [
        ("", "12-34", True),
        ("2", "-34", True),
        ("1", "2-34", True),
        ("", "34", True),
        ("", "4", False),
        ("3", "4", False),
        ("1", "-34", False),
        ("2", "2-34", False),
        ("1", "2-334", False),
        ("1", "2-43", False),
        ("1", "2-3", False),
        ("12", "-34", False),
        ("", "", False),
    ],
)
def test_the_check_finds_lost_doubled_and_reordered_changes(copied, streamed, is_right):
    def history(initial, later):
        states = (DELETED if each == "-" else (int(each), None) for each in initial + later)
        return [Revision(state, 0, place < len(initial)) for place, state in enumerate(states)]

    found = wrong_rows({"row": history("12", "-34")}, {"row": history(copied, streamed)})
    assert found == ([] if is_right else ["row"])
