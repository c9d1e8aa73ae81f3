"""The systemd units, run by a systemd of their own."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from bench.common import postgres
from tests.house.hosts import sections
from tests.house.tree import ROOT
from tests.waiting import eventually

SYSTEMD = Path("/lib/systemd/systemd")
BOOT = ROOT / "tests" / "deploy" / "boot"
ENTER_GROUP = 'echo $$ > "$0/cgroup.procs"; exec "$@"'
# The clock and the kernel are those of this machine.
KEPT_OUT = "-sys_time,-sys_module,-sys_boot"
SOON = r"[Timer]\nOnCalendar=\nOnActiveSec=1\nAccuracySec=1\n"


def hierarchy() -> Path | None:
    """Where control groups of version 2 are mounted."""
    found = re.search(r"^\S+ (\S+) cgroup2 ", Path("/proc/mounts").read_text(), re.MULTILINE)
    return None if found is None else Path(found[1])


pytestmark = [
    pytest.mark.extended,
    pytest.mark.skipif(
        os.geteuid() != 0 or not SYSTEMD.exists() or hierarchy() is None,
        reason="needs root, systemd and control groups of version 2",
    ),
]


class Host:
    """A host that systemd runs."""

    def __init__(self, first_process: int) -> None:
        self._first_process = first_process

    def ask(self, command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["nsenter", "-t", str(self._first_process), "-a", "bash", "-euc", command],
            env={
                "PATH": "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
                "STELE_ENDPOINTS": "https://127.0.0.1:7400",
                "STELE_CA_FILE": "/etc/stele/ca.pem",
                "STELE_TOKEN_FILE": "/etc/stele/admin.token",
                "STELE_STATE_DIR": "/run/desk",
            },
            capture_output=True,
            text=True,
            check=False,
        )

    def run(self, command: str) -> str:
        done = self.ask(command)
        assert done.returncode == 0, f"$ {command}\n{done.stdout}{done.stderr}{self.journal()}"
        return done.stdout.strip()

    def journal(self) -> str:
        return self.ask("journalctl -b -n 50 -o cat --no-pager").stdout


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Host]:
    folder, mounted = tmp_path_factory.mktemp("host"), hierarchy()
    assert mounted is not None
    group = mounted / f"stele-{os.getpid()}"
    group.mkdir()
    boot = (
        f"setpriv --bounding-set {KEPT_OUT} --inh-caps {KEPT_OUT} unshare --fork --kill-child -pmnuiC "
        f"{BOOT} {folder} {ROOT} {sys.base_prefix} {sysconfig.get_path('purelib')}"
    )
    with (folder.parent / "boot.log").open("w") as log:
        process = subprocess.Popen(["bash", "-c", ENTER_GROUP, group, *boot.split()], stdout=log, stderr=log)
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
    try:
        eventually(lambda: process.poll() is not None or children.read_text() != "", "it boots")
        found = Host(int(children.read_text()))
        eventually(
            lambda: (
                process.poll() is not None or found.ask("systemctl is-active basic.target").returncode == 0
            ),
            "systemd runs",
        )
        yield found
    finally:
        process.kill()
        process.wait()
        eventually(lambda: removed(group), "all processes of the host have ended")


def removed(group: Path) -> bool:
    with suppress(OSError):
        for each, _, _ in os.walk(group, topdown=False):
            Path(each).rmdir()
    return not group.exists()


@pytest.mark.timeout(300)
def test_a_node_its_backups_a_sink_a_source_and_a_gateway_run_as_units(host: Host) -> None:
    host.run("systemd-analyze verify steled@n0.service stele-backup.{service,timer} stele-archive.service")
    host.run("useradd --system stele")
    host.run("steled init --out /etc/stele n0,zone-a,127.0.0.1; chown -R stele: /etc/stele")

    host.run("systemctl start steled@n0")  # Returns once the node is ready.
    host.run("stele cluster status --wait; stele ledger create books; stele table create books cars")
    host.run("""stele document put books cars a '{"n": 1}'""")
    host.run("stele query books 'SELECT c.n FROM cars AS c'")  # In a process of its own.

    process = host.run("systemctl show -P MainPID steled@n0")
    host.run("systemctl kill -s KILL steled@n0")
    eventually(
        lambda: (
            host.ask("systemctl is-active steled@n0").returncode == 0
            and host.run("systemctl show -P MainPID steled@n0") != process
        ),
        "systemd starts the node again",
    )
    host.run("stele document get books cars a")
    host.run("systemctl stop steled@n0")
    assert host.run("systemctl show -P Result steled@n0") == "success"
    host.run("systemctl start steled@n0; stele document get books cars a")

    host.run("cp -p /etc/stele/admin.token /etc/stele/backup.token")
    place = "PLACE=/var/lib/stele-backups"
    host.run(f"printf '%s\\n' STELE_ENDPOINTS=$STELE_ENDPOINTS {place} > /etc/stele/backup.env")
    timer = "/etc/systemd/system/stele-backup.timer.d"
    host.run(f"mkdir {timer}; printf '{SOON}' > {timer}/soon.conf; systemctl daemon-reload")
    host.run("systemctl start stele-backup.timer")
    eventually(
        lambda: "applied_index" in host.ask("stele backup list /var/lib/stele-backups").stdout,
        "the timer backs up",
    )

    archive(host)
    rehearse(host)
    save_checkpoints(host)

    copy = "books /var/lib/stele-sinks/lake/books"
    host.run("cp -p /etc/stele/admin.token /etc/stele/sink-lake.token")
    host.run(
        f"printf '%s\\n' STELE_ENDPOINTS=$STELE_ENDPOINTS 'SINK=delta {copy}' > /etc/stele/sink-lake.env"
    )
    host.run("systemctl start stele-sink@lake")
    eventually(lambda: host.ask(f"stele sink compare {copy}").returncode == 0, "the sink copies the ledger")
    host.run("systemctl stop stele-sink@lake")
    assert host.run("systemctl show -P Result stele-sink@lake") == "success"

    keep_logs(host)
    if (folder := postgres.programs()) is not None:
        follow_postgres(host, folder)
        serve_psql(host, folder)


def rehearse(host: Host) -> None:
    """With the commands of the runbook, on the archive and the nightly backup. Only the kept copy stays."""
    guide = sections("runbooks/rehearsal")["Set it up"].replace("s3://bucket/stele", "/var/lib/stele-backups")
    *set_up, start = re.findall(r"^\$ (.+)", guide, re.MULTILINE)
    tools = 'mkdir -p /run/guide; cd /run/guide; ssh() { shift; bash -ec "$*"; }; scp() { cp "${@#w1:}"; }'
    host.run("systemd-analyze verify stele-{rehearsal,whole-check}.{service,timer}")
    host.run("\n".join([tools, "stele policy make books -o accounts.policy", *set_up]))
    metric = "setpriv --reuid nobody --regid nogroup --clear-groups cat /var/lib/stele-metrics/rehearsal.prom"
    cache = "/var/cache/stele-rehearsal"

    host.run("mv /etc/stele/rehearsal.policy /run/guide/aside")
    assert host.ask("systemctl start stele-rehearsal").returncode != 0
    assert re.fullmatch(r"stele_rehearsal_first_run_timestamp_seconds \d+", host.run(metric))

    host.run("mv /run/guide/aside /etc/stele/rehearsal.policy")
    host.run(f"{tools}; {start}")
    assert re.fullmatch(r"stele_rehearsal_passed_timestamp_seconds \d+", host.run(metric))
    host.run(
        "test -s /var/lib/stele-rehearsal/rehearsals; systemctl stop stele-{rehearsal,whole-check}.timer"
    )
    host.run("systemctl start stele-whole-check")
    metric = metric.replace("rehearsal.prom", "whole-check.prom")
    assert re.fullmatch(r"stele_rehearsal_whole_passed_timestamp_seconds \d+", passed := host.run(metric))

    # A stand-in for a long check, so that the kill cannot come too late.
    slow = rf'[Service]\nExecStart=\nExecStart=/bin/sh -c "mkdir {cache}/stele-check-backup-new; sleep 600"'
    unit = "/etc/systemd/system/stele-whole-check.service.d"
    host.run(f"mkdir {unit}; printf '{slow}' > {unit}/slow.conf; systemctl daemon-reload")
    host.run(f"install -d -o stele {cache}/stele-check-backup-power-cut")
    host.run("systemctl start --no-block stele-whole-check")
    eventually(lambda: host.run(f"ls {cache}") == "kept\nstele-check-backup-new", "the leftover goes")
    host.run("systemctl kill -s KILL stele-whole-check")
    eventually(lambda: host.ask("systemctl is-failed stele-whole-check").returncode == 0, "the unit fails")
    assert (host.run(f"ls {cache}"), host.run(metric)) == ("kept", passed)


def archive(host: Host) -> None:
    """With the files and the destination of the nightly backups."""
    host.run("systemctl start stele-archive; stele document put books cars a {}")
    stored = "find /var/lib/stele-backups/archive -type f"
    eventually(lambda: host.ask(stored).stdout != "", "the archiver stores a segment")
    eventually(lambda: "stored the base" in host.journal(), "the archiver stores a base")
    host.run("systemctl stop stele-archive")
    assert host.run("systemctl show -P Result stele-archive") == "success"
    host.run("stele backup unfollow")


def save_checkpoints(host: Host) -> None:
    """With the commands of the installation guide. This host also stands in for the other party's."""
    guide = sections("operate/install")["Keep checkpoints elsewhere"].replace("accounts", "books")
    set_up = [
        "mkdir -p /run/guide/cluster; cd /run/guide; cp /etc/stele/ca.pem cluster",
        'ssh() { shift; bash -ec "$*"; }; scp() { cp "${@#w1:}"; }',
    ]
    host.run("\n".join([*set_up, *re.findall(r"^\$ (.+)", guide, re.MULTILINE)]))
    host.run("systemctl is-active stele-checkpoints.timer")
    host.run("stele document put books cars a {}; systemctl start stele-checkpoints")
    host.run("stele verify books --checkpoints /var/lib/stele-checkpoints")
    assert "stele checkpoint save" not in host.ask("stele cluster check").stderr
    host.run("systemctl stop stele-checkpoints.timer")


def keep_logs(host: Host) -> None:
    """The timer begins a series, and a receiver writes to it."""
    files, timer = "/etc/stele/rotate-audit", "/etc/systemd/system/stele-rotate@audit.timer.d"
    host.run(
        f"cp -p /etc/stele/admin.token {files}.token; stele policy make books -o {files}.policy; "
        f"openssl rand -hex 32 > {files}.secret; chmod 600 {files}.secret; chown stele: {files}.*; "
        f"printf '%s\\n' STELE_ENDPOINTS=$STELE_ENDPOINTS 'ROTATE=audit --by year' > {files}.env; "
        "printf '%s\\n' STELE_ENDPOINTS=$STELE_ENDPOINTS 'RECEIVER=audit --series' "
        f"STELE_RECEIVER_KEY_SECRET_FILE={files}.secret > /etc/stele/receiver-a.env"
    )
    assert "UTC" in host.run("systemctl show -P TimersCalendar stele-rotate@audit.timer")
    host.run(f"mkdir {timer}; printf '{SOON}' > {timer}/soon.conf; systemctl daemon-reload")
    host.run("systemctl start stele-rotate@audit.timer stele-receiver@a")
    post = """curl -sf -H "Authorization: Bearer $(cat $STELE_TOKEN_FILE)" --json '{"n": 1}' 127.0.0.1:4318"""
    eventually(lambda: host.ask(post).returncode == 0, "the receiver stores a record in the new period")
    host.run("systemctl stop stele-receiver@a")
    assert host.run("systemctl show -P Result stele-receiver@a") == "success"


def serve_psql(host: Host, programs: Path) -> None:
    """With access control, and with TLS on both sides of the gateway."""
    host.run(
        "cd /etc/stele; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
        "-subj /CN=localhost -keyout gateway.key -out gateway.crt; printf '%s\\n' "
        "STELE_ENDPOINTS=$STELE_ENDPOINTS STELE_GATEWAY_LISTEN=127.0.0.1:6432 "
        "STELE_GATEWAY_TLS_CERTIFICATE_FILE=$PWD/gateway.crt STELE_GATEWAY_TLS_KEY_FILE=$PWD/gateway.key "
        "> gateway.env; chown stele: gateway.*; systemctl start stele-gateway"
    )
    dsn = "postgresql://localhost:6432/books?sslmode=verify-full&sslrootcert=/etc/stele/gateway.crt"
    psql = f"{programs}/psql -XAtw '{dsn}'"
    admin = f"PGPASSWORD=$(cat $STELE_TOKEN_FILE) {psql}"
    eventually(lambda: host.ask(f"{admin} -c 'SELECT key FROM cars'").stdout == "a\n", "the gateway serves")  # noqa: S608
    assert "cars" in host.run(f"{admin} -c '\\dt'")  # In a process of its own.
    assert host.ask(f"PGPASSWORD=wrong {psql} -c 'SELECT 1'").returncode == 2
    host.run("systemctl stop stele-gateway")
    assert host.run("systemctl show -P Result stele-gateway") == "success"


def follow_postgres(host: Host, programs: Path) -> None:
    """With the least role, and the database's password in a file."""
    as_owner = f"setpriv --reuid nobody {programs}"
    host.run(
        f"cd /; install -d -o nobody /run/db; {as_owner}/initdb -D /run/db/data -U postgres --no-sync -EUTF8 "
        "--auth-local=trust --auth-host=scram-sha-256; "
        f"{as_owner}/pg_ctl -D /run/db/data -l /run/db/log -o '-k /run/db -c wal_level=logical' start"
    )
    sql = f"{programs}/psql -h /run/db -U postgres -v ON_ERROR_STOP=1 -c"
    host.run(
        f"{sql} \"CREATE ROLE stele LOGIN REPLICATION PASSWORD 'hunter2'; "  # noqa: S608
        "GRANT CREATE ON DATABASE postgres TO stele; CREATE TABLE t (id int PRIMARY KEY); "
        'ALTER TABLE t OWNER TO stele, REPLICA IDENTITY FULL; INSERT INTO t VALUES (1)"'
    )
    files = "/etc/stele/source-shop"
    dsn = "postgresql://stele@127.0.0.1/postgres"
    source = f"SOURCE=postgres shop {dsn} --table t"
    host.run(
        f"umask 077; stele ledger create shop; stele token create shop --output {files}.token; "
        f"stele grant add shop admin --ledger shop; echo '127.0.0.1:5432:*:stele:hunter2' > {files}.pgpass; "
        f"printf '%s\\n' STELE_ENDPOINTS=$STELE_ENDPOINTS '{source}' > {files}.env; chown stele: {files}.*; "
        "systemctl start stele-source@shop"
    )
    eventually(lambda: host.ask("stele document get shop t 1").returncode == 0, "the source copies the table")
    host.run(f"{sql} 'INSERT INTO t VALUES (2)'")  # noqa: S608
    eventually(lambda: host.ask("stele document get shop t 2").returncode == 0, "the source follows it")
    compare_at_night(host, dsn)
    host.run("systemctl stop stele-source@shop")
    assert host.run("systemctl show -P Result stele-source@shop") == "success"
    assert "hunter2" not in host.journal()


def compare_at_night(host: Host, dsn: str) -> None:
    """With a reader's token and a policy. Another user reads the result."""
    files, timer = "/etc/stele/compare-shop", "/etc/systemd/system/stele-compare@shop.timer.d"
    host.run(
        f"umask 077; stele token create checker --output {files}.token; "
        f"stele grant add checker reader --ledger shop; stele policy make shop -o {files}.policy; "
        f"printf '%s\\n' STELE_ENDPOINTS=$STELE_ENDPOINTS 'COMPARE=shop {dsn}' > {files}.env; "
        f"cp /etc/stele/source-shop.pgpass {files}.pgpass; chown stele: {files}.*"
    )
    host.run(f"mkdir {timer}; printf '{SOON}' > {timer}/soon.conf; systemctl daemon-reload")
    host.run("systemctl start stele-compare@shop.timer")
    result = (
        "setpriv --reuid nobody --regid nogroup --clear-groups grep ' 1.0$' /var/lib/stele-metrics/*.prom"
    )
    eventually(lambda: host.ask(result).returncode == 0, "the timer compares")
    host.run("systemctl start stele-compare@shop")  # Waits for its end.
    assert "equal" in host.run(result)
    assert host.ask(f"rm {files}.policy; systemctl start stele-compare@shop").returncode != 0
    assert "failed" in host.run(result)
