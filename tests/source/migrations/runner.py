"""Plays the plan of one seed against a database and a ledger of its own."""

# ruff: noqa: S608

import json
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

from psycopg2.errors import ObjectNotInPrerequisiteState as UpdateRefused

from stele.cli.process.exits import Exit
from stele.source.errors import NotReady
from tests.source.migrations import checks, traced
from tests.source.migrations.commands import WATCH_INTERVAL_S
from tests.source.migrations.steps import Act, Concurrently, Forgery, Transaction
from tests.waiting import eventually

ALARMS = (Exit.VERIFICATION_FAILED, Exit.GAP)
_COMMAND_TIMEOUT_S = 120
_SNAPSHOTS = "SELECT 1 FROM pg_replication_slots WHERE database = current_database() AND temporary"
_SLOT_READERS = "SELECT 1 FROM pg_replication_slots WHERE database = current_database() AND active"


class Runner:
    """`played` has the steps so far, and `log` what the commands have reported."""

    def __init__(self, plan, database, ledger, fork, folder):
        self._plan, self._database, self._ledger, self._fork = plan, database, ledger, fork
        self.played = [f"-- the source's role is {plan.role}, with {' '.join(plan.options)}"]
        self.log, self._output = folder / f"{plan.name}.log", folder / f"{plan.name}.json"
        self.log.touch()
        self._source = self._session = None
        self._followers = {}
        self._may_end_at_gap = self._has_ended_at_gap = self._is_caught_up = False

    def run(self):
        """Raises AssertionError, or the error of an application's statement."""
        with closing(self._connect()) as self._session:
            try:
                for number, round_ in enumerate(self._plan.rounds):
                    self._note(f"-- round {number}")
                    self._may_end_at_gap = round_.has_hidden_change
                    for step in round_.steps:
                        self._note(step)
                        self._play(step)
                    if round_.has_hidden_change:
                        self._settle_alarm(round_)
                    self._check(round_)
                self._end_source(signal.SIGTERM)
            finally:
                if self._source is not None:
                    self._source.send_signal(signal.SIGKILL)
                    self._source.wait(_COMMAND_TIMEOUT_S)

    def _note(self, step):
        self.played.append(str(step))
        with self.log.open("a") as log:
            print(">", " ".join(str(step).split())[:100], file=log)

    def _play(self, step):
        self._is_caught_up = step == Act("catch up")
        match step:
            case Transaction():
                _execute(self._session, step)
            case Concurrently():
                with ThreadPoolExecutor(len(step.sessions)) as threads:
                    list(threads.map(self._play_session, step.sessions))
            case Forgery():
                self._forge(step)
            case Act():
                self._act(step.what)
                time.sleep(step.pause_s)

    # The application.

    def _connect(self):
        session = self._database.connect()
        _execute(session, Transaction(["SET lock_timeout = '1s'"]))
        return session

    def _play_session(self, transactions):
        with closing(self._connect()) as session:
            for each in transactions:
                _execute(session, each)

    def _accepts_updates(self, table):
        update = f"UPDATE {table.name} SET {table.code} = 0 WHERE {table.code} = 0"
        with suppress(UpdateRefused):
            _execute(self._session, Transaction([update]))
            return True
        return False

    def _forge(self, forgery):
        table = self._followers[forgery.table]
        document = next(iter(self._ledger.scan(table)))
        data = document.data | {forgery.field: type(document.data[forgery.field])(0)}
        if forgery.has_marker:
            data["_postgres"] = {forgery.field: {"erased": True}}
        self._ledger.put(table, document.key, data)

    # The source.

    def _start(self, command, *options):
        arguments = ["source", command, self._plan.name, self._database.dsn_of(self._plan.role), *options]
        return self._fork(arguments, self.log, output=self._output)

    def _start_source(self, *options):
        return self._start("postgres", f"--slot={self._plan.name}", *self._plan.options, *options)

    def _act(self, what):
        match what:
            case "start" if self._source is None:
                self._source = self._start_source()
            case "stop":
                self._end_source(signal.SIGTERM)
            case "kill":
                self._end_source(signal.SIGKILL)
            case "catch up":
                self._catch_up()
            case "await snapshot" if self._source is not None:
                self._await_snapshot()
            case "compare":
                code, report = self._compare(wait_s=1)
                assert code in (Exit.OK, Exit.UNAVAILABLE), f"compare ends with {code}: {report}"

    def _end_source(self, number):
        if self._source is None:
            return
        self._source.send_signal(number)
        code, self._source = self._source.wait(_COMMAND_TIMEOUT_S), None
        self._check_exit(code, -number)
        if number == signal.SIGTERM:
            eventually(lambda: not self._database.sql(_SLOT_READERS), "PostgreSQL frees the slot")

    def _catch_up(self):
        self._end_source(signal.SIGTERM)
        code = self._start_source("--once").wait(_COMMAND_TIMEOUT_S)
        if not self._has_left_out_a_table(code):
            self._check_exit(code)

    def _has_left_out_a_table(self, code):
        """Whether a command has failed only for that. `_check` judges which tables may be left out."""
        return code == Exit.ERROR and str(NotReady([])) in self._reports().splitlines()[-1]

    def _check_exit(self, code, *others):
        if code == Exit.GAP and self._may_end_at_gap:
            self._has_ended_at_gap = True
        else:
            assert code in (Exit.OK, *others), f"the source ends with {code}"

    def _await_snapshot(self):
        deadline_s = time.monotonic() + 3 * WATCH_INTERVAL_S
        while time.monotonic() < deadline_s and not _execute(self._session, Transaction([_SNAPSHOTS])):
            time.sleep(0.01)

    def _compare(self, wait_s=30):
        code = self._start("compare", f"--wait-s={wait_s}", "-o", "json").wait(_COMMAND_TIMEOUT_S)
        return code, json.loads(self._output.read_text() or "null")

    # The end of a round.

    def _settle_alarm(self, round_):
        """The source first gets its chance to record the hidden change as an ordinary one."""
        self._note("-- an alarm must follow")
        self._catch_up()
        if not self._has_ended_at_gap:
            code, report = self._compare()
            assert code in ALARMS, f"no alarm follows the hidden change: compare ends with {code}: {report}"
        self._note("-- source: reconcile")
        code = self._start("reconcile").wait(_COMMAND_TIMEOUT_S)
        assert code == Exit.OK or self._has_left_out_a_table(code), f"reconcile ends with {code}"
        self._may_end_at_gap = self._has_ended_at_gap = False

    def _check(self, round_):
        self._note(f"-- check, with the source {'stopped' if self._source is None else 'running'}")
        if self._source is None and not self._is_caught_up:
            self._catch_up()
        code, report = self._compare()
        if self._source is not None and self._source.poll() is not None:
            raise AssertionError(f"the source ends with {self._source.poll()}")
        checks.check_secrets(self._ledger, self._reports())
        assert report is not None, f"compare ends with {code}, and without a result"
        checks.check_report(code, report, round_.tables, self._ledger)
        self._followers = checks.check_rows(self._database, self._ledger, round_, report)
        traced.check(self._database, self._ledger)
        for table in round_.tables:
            what = f"{table.name} accepts updates"
            eventually(lambda table=table: self._accepts_updates(table), what, within_s=20)

    def _reports(self):
        return "\n".join(each for each in self.log.read_text().splitlines() if not each.startswith("> "))


def _execute(session, transaction):
    """Run a transaction in one request, so that this process does not make it hold its locks longer."""
    with session.cursor() as cursor, suppress(*[UpdateRefused] * transaction.may_be_refused):
        cursor.execute("; ".join(transaction.statements))
        return cursor.fetchall() if cursor.description else []
